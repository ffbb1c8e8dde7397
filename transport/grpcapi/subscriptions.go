package grpcapi

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/status"
)

type subscriptions struct{ *Server }

func (s *subscriptions) Subscribe(in *conclavev1.SubscribeRequest, out grpc.ServerStreamingServer[conclavev1.SubscribeResponse]) error {
	r, err := request(out.Context())
	if err != nil {
		return err
	}
	send := s.sender(out, r)
	return s.Core.Subscribe(out.Context(), r, in, func(updates core.Updates) error {
		response := &conclavev1.SubscribeResponse{More: updates.More, Rollout: updates.Rollout}
		for _, u := range updates.Secrets {
			if u.Err != nil {
				u.Error = status.Detail(u.Err)
			}
			response.Updates = append(response.Updates, u.SecretUpdate)
		}
		return send(response)
	})
}

// patience is how long a client may take to accept one message of a stream.
const patience = 30 * time.Second

// sender returns the function that sends the messages of a subscription or watch. Nothing is
// queued for a client that is behind.
func (s *Server) sender(out grpc.ServerStream, r *core.Request) func(message any) error {
	first := true
	return func(message any) error {
		if first {
			first = false
			s.listNodes(out.Context(), r)
		}
		sent := make(chan error, 1)
		go func() { sent <- out.SendMsg(message) }() // returns when the stream closes, at the latest
		select {
		case err := <-sent:
			if code := grpcstatus.Code(err); code == codes.Unavailable || code == codes.Canceled {
				return fault.Wrap(err, fault.Canceled, "the client closed the stream")
			}
			return err
		case <-time.After(patience):
			return fault.New(fault.Exhausted, "the watcher is not reading its events; watch again from the last revision seen")
		}
	}
}
