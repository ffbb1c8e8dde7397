package client

import (
	"context"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// ProofFile returns a Config.Proof that reads a file, such as the token of a service account that
// Kubernetes keeps fresh.
func ProofFile(name string) func() (string, error) {
	var mu sync.Mutex
	var proof string
	var read time.Time
	return func() (string, error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(read) < time.Second {
			return proof, nil
		}
		text, err := textfile.Read(name)
		if err != nil {
			return "", invalid("failed to read the credential for the auth method: %v", err)
		}
		proof, read = strings.TrimSpace(string(text)), time.Now()
		return proof, nil
	}
}

// prover gives each call the proof that an auth method wants to see.
type prover func() (string, error)

var _ credentials.PerRPCCredentials = prover(nil)

func proofOption(config *Config) grpc.DialOption {
	if config.Proof == nil {
		return grpc.EmptyDialOption{}
	}
	return grpc.WithPerRPCCredentials(prover(config.Proof))
}

func (p prover) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	proof, err := p()
	if err != nil {
		return nil, err
	}
	return map[string]string{"authorization": "Bearer " + proof}, nil
}

func (prover) RequireTransportSecurity() bool { return true }
