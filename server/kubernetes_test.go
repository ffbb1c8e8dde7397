//go:build linux

package server_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/kubeapi/kubeapitest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// statefulSet runs nodes like the pods of the Helm chart.
type statefulSet struct {
	*testing.T
	api       *kubeapitest.API
	dir       string
	addresses []devcluster.Address
	client    *client.Client
}

func (s *statefulSet) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *statefulSet) data(n int) string { return filepath.Join(s.dir, fmt.Sprint("pod-", n)) }

// start starts a new pod, whose node is restarted when it asks for that.
func (s *statefulSet) start(n int) (stop func()) {
	name, at := filepath.Base(s.data(n)), s.addresses[n]
	k := &server.Kubernetes{
		Namespace: "vault", StatefulSet: "pod", ServiceAccount: "nodes", MaxReplicas: 4, JoinAddress: s.addresses[0].Listen.API,
		JoinTokenFile: s.data(n) + ".token", CAConfigMap: "ca", CANamespaces: []string{"apps"},
	}
	k.SetAPI(s.api.Client)
	token := s.api.Token(kubeapi.Pod{Namespace: "vault", ServiceAccount: "nodes", Name: name, UID: rand.Text()}, "conclave-join")
	cfg := &server.Config{NodeID: name, DataDir: s.data(n), Advertise: at.Host, Listen: &at.Listen, Kubernetes: k}
	s.must(errors.Join(os.WriteFile(k.JoinTokenFile, []byte(token), 0o600), cfg.Check()))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if err := server.Run(ctx, cfg, slog.New(slog.NewJSONHandler(s.Output(), nil))); err != nil && !strings.Contains(err.Error(), "joined again") {
				s.Errorf("%s: %v", name, err)
				return
			}
		}
	})
	stop = func() { cancel(); running.Wait() }
	s.Cleanup(stop)
	return stop
}

func (s *statefulSet) init(n int) (*conclavev1.InitResponse, error) {
	request, err := coretest.Request()
	s.must(err)
	setup := setupOf(s.T, s.data(n))
	out, err := setup.Init(s.Context(), &conclavev1.InitRequest{CertificateRequest: request, Unseal: true}, grpc.WaitForReady(true))
	if err == nil {
		_, err = setup.ConfirmInit(s.Context(), &conclavev1.ConfirmInitRequest{ClusterId: out.ClusterId})
	}
	return out, err
}

// await waits until a number of members serve, and the last has a newer incarnation than after.
func (s *statefulSet) await(count int, after uint64) (incarnation uint64) {
	s.Helper()
	testwait.Eventually(s, func() error {
		out, err := s.client.Sys().ListMembers(s.Context(), new(conclavev1.ListMembersRequest))
		serving := 0
		for _, m := range out.GetMembers() {
			if incarnation = m.Incarnation; m.Reachable && !m.Sealed {
				serving++
			}
		}
		if serving != count || len(out.GetMembers()) != count || incarnation <= after {
			return fmt.Errorf("the members are %v: %v", out, err)
		}
		return nil
	})
	return incarnation
}

func (s *statefulSet) publishedCA(namespace string, certificates int) (text string) {
	s.Helper()
	testwait.Eventually(s, func() error {
		m, err := s.api.Client.ConfigMap(s.Context(), namespace, "ca")
		if text = m.Data["ca.crt"]; strings.Count(text, "BEGIN CERTIFICATE") != certificates {
			return fmt.Errorf("the ConfigMap has %v: %v", m.Data, err)
		}
		return nil
	})
	return text
}

func TestPodsJoinLeaveAndReturn(t *testing.T) {
	t.Parallel()
	s := &statefulSet{T: t, api: kubeapitest.Start(t), dir: t.TempDir(), addresses: clienttest.Addresses(5)}
	s.api.Replicas.Store(4)
	s.start(0)
	first, err := s.init(0)
	s.must(err)
	s.client = clienttest.Connect(t, client.Config{Addresses: []string{first.ApiAddress}, CA: []byte(s.publishedCA("vault", 1)), Token: first.RootToken})
	var eventsMu sync.Mutex
	var events strings.Builder
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		eventsMu.Lock()
		defer eventsMu.Unlock()
		_, _ = io.Copy(&events, r.Body)
	}))
	t.Cleanup(receiver.Close)
	_, err = s.client.Call(t.Context(), "write", "sys/webhooks/nodes", map[string]any{"url": receiver.URL, "events": []string{"node.*"}, "allow_loopback": true})
	s.must(err)

	s.start(1)
	s.start(2)
	testwait.Eventually(t, func() error {
		out, err := s.client.Sys().ListMembers(t.Context(), new(conclavev1.ListMembersRequest))
		if m := out.GetMembers(); len(m) != 3 || !m[1].Voter || !m[2].Voter {
			return fmt.Errorf("the members are %v: %v", m, err)
		}
		return nil
	})
	// This pod becomes a standby. After a restart, a standby had no state that named its peers, so
	// it never learned of its removal.
	stop := s.start(3)
	incarnation := s.await(4, 0)

	// The rule does not name this pod, so it stays empty.
	stopEmpty := s.start(4)
	if _, err := s.init(4); err == nil || !strings.Contains(err.Error(), "already has the cluster") {
		t.Errorf("an empty pod founds a second cluster: %v", err)
	}
	stopEmpty()

	s.api.Replicas.Store(3)
	stop()
	s.await(3, 0)
	kept := filepath.Join(s.data(3), "audit.before-test")
	s.must(os.Mkdir(kept, 0o700))
	s.api.Replicas.Store(4)
	s.start(3)
	s.await(4, incarnation)
	_, err = os.Stat(kept)
	s.must(err)
	testwait.Eventually(t, func() error {
		eventsMu.Lock()
		defer eventsMu.Unlock()
		if got := events.String(); strings.Count(got, `"node.joined"`) < 4 || !strings.Contains(got, `"node.retired"`) {
			return fmt.Errorf("the events are %s", got)
		}
		return nil
	})

	_, err = s.client.Call(t.Context(), "write", "sys/ca/rotate", nil)
	s.must(err)
	s.publishedCA("apps", 2)
}
