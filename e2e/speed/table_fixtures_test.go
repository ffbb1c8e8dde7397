//go:build accept && linux

package speed

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// These are the steps of the wide table that are more than a request or a command.

// setVariables gives each environment of a service three credentials and ten settings.
func setVariables(s *site) (string, error) {
	var steps []step
	for _, environment := range []string{"dev", "staging", "prod"} {
		variables := []string{
			fmt.Sprintf(`{"name": "STRIPE_KEY", "value": %q}, {"name": "SESSION_SECRET", "value": %q}`, rand.Text(), rand.Text()),
			fmt.Sprintf(`{"name": "DATABASE_URL", "value": "postgres://s$i:%s@127.0.0.1/s$i"}, {"name": "PORT", "value": "8080"}`, rand.Text()),
		}
		for i := range 9 {
			variables = append(variables, fmt.Sprintf(`{"name": "UPSTREAM_%d_PORT", "value": "900%[1]d"}`, i))
		}
		steps = append(steps, write("sys/variables/t$tens/s$i/"+environment, `{"set": [`+strings.Join(variables, ",")+`]}`))
	}
	return inOrder(steps...)(s)
}

// readVariables adds 100 reads with a service's own policy to the audit log.
var readVariables = inOrder(keep("app", "client_token", write("auth/token/create", `{"policies": ["app.t$tens.s$i.prod"]}`)),
	by("app", slices.Repeat([]step{read("secret/data/t$tens/s$i/prod/config")}, 100)...))

func saveAuditKey(s *site) (string, error) {
	key, err := s.cluster.Try("", "audit", "key")
	s.values["log"] = filepath.Join(s.cluster.Nodes[0].Dir, "audit")
	return "", errors.Join(err, os.WriteFile(filepath.Join(s.dir, "audit.pub"), []byte(key), 0o600))
}

// putSecrets fills a directory, in batches where the server has them.
func putSecrets(directory string, of size) step {
	return func(s *site) (string, error) {
		if s.vault != nil {
			return repeat(of, loaders, write("secret/data/"+directory+"/s$i", oneField))(s)
		}
		const each = 250
		for first := 0; first < s.count(of); first += each {
			var batch client.Batch
			for i := first; i < min(first+each, s.count(of)); i++ {
				batch.Put(fmt.Sprintf("%s/s%06d", directory, i), client.Object(map[string]string{"value": "stored"}))
			}
			if _, err := s.grpc.SDK.KV("").BatchWrite(s.t.Context(), &batch); err != nil {
				return "", err
			}
		}
		return "", nil
	}
}

func kvGet(path string) step {
	return func(s *site) (string, error) {
		conn := s.api.SDK.Conn()
		if s.proxy != nil {
			conn = s.proxy
		}
		r, err := conclavev1.NewKVClient(conn).Get(s.t.Context(), &conclavev1.GetRequest{Path: path})
		return string(r.GetValue().GetObject()), err
	}
}

// kvPut writes the value "fields".
func kvPut(path string) step {
	return func(s *site) (string, error) {
		_, err := s.api.SDK.KV("").Put(s.t.Context(), s.expand(path), client.Object(json.RawMessage(s.expand("{$fields}"))))
		return "", err
	}
}

func kvDescribe(path string) step {
	return func(s *site) (string, error) {
		_, err := s.api.SDK.KV("").Describe(s.t.Context(), path)
		return "", err
	}
}

// kvList returns the last name.
func kvList(directory string) step {
	return func(s *site) (last string, _ error) {
		for entry, err := range s.api.SDK.KV("").List(s.t.Context(), directory) {
			if err != nil {
				return "", err
			}
			last = entry.Name
		}
		return last, nil
	}
}

// deleteSingly sends the requests of `kv delete -r` in 0.7.0. The test's process stands in for the
// command, so its CPU time is included.
func deleteSingly(s *site) (string, error) {
	before, _ := schedulerTime([]int{os.Getpid()})
	kv := s.api.SDK.KV("")
	for entry, err := range kv.ListAll(s.t.Context(), "single") {
		if err == nil {
			err = kv.Delete(s.t.Context(), "single/"+entry.Name, entry.Version)
		}
		if err != nil {
			return "", err
		}
	}
	after, _ := schedulerTime([]int{os.Getpid()})
	s.spent += after - before
	return "", nil
}

// startProxy makes kvGet use a proxy, until the end of the row.
func startProxy(s *site) (_ string, err error) {
	socket := filepath.Join(s.cluster.Nodes[0].Dir, "..", "p")
	x := s.command(s.t.Context(), "proxy --socket "+socket)
	if err := x.Start(); err != nil {
		return "", err
	}
	s.t.Cleanup(func() { _ = x.Wait() }) // the context has killed it
	s.helpers = []int{x.Process.Pid}
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err == nil {
		s.proxy = conn
		s.t.Cleanup(func() { _ = conn.Close() })
	}
	return "", err
}

func saveSnapshot(s *site) (string, error) {
	if s.vault != nil {
		return cli("operator raft snapshot save saved.snap")(s)
	}
	return cli("operator snapshot save saved.snap")(s)
}

// startTarget directs Conclave's commands to a new cluster. Vault restores in place.
func startTarget(s *site) (string, error) {
	if s.vault == nil {
		target := harness.Start(s.t, harness.Options{Nodes: 1})
		s.helpers, s.stdin, s.home = pidsOf(target), strings.Join(s.cluster.Shares, "\n"), target.Home()
	}
	return "", nil
}

func kill(s *site) (string, error) {
	if s.vault != nil {
		s.vault.Kill()
	} else {
		s.cluster.Nodes[0].Kill()
	}
	return "", nil
}

func startAgain(s *site) (string, error) {
	if s.vault == nil {
		s.cluster.Nodes[0].Start()
		return "", s.cluster.TryUnseal()
	}
	s.vault.Start()
	for _, key := range s.vault.Keys[:3] {
		s.await(write("sys/unseal", fmt.Sprintf(`{"key": %q}`, key)))
	}
	return "", nil
}

func awaitSecrets(s *site) (string, error) {
	s.await(shows("stored", read("secret/data/many/s$last")))
	return "", nil
}

// trustJWT sets the value "jwt" to a token with the groups of the value "groups".
func trustJWT(s *site) (string, error) {
	issuer := testidp.New(s.t)
	s.values["jwt"] = issuer.Sign(map[string]any{"sub": "ada", "aud": "speed", "iat": time.Now().Unix(), "groups": strings.Split(s.values["groups"], ",")})
	return write("auth/jwt/config", fmt.Sprintf(`{"jwt_validation_pubkeys": [%q], "jwt_supported_algs": ["ES256"]}`, issuer.PublicKey()))(s)
}

// wrapping requests response wrapping.
func wrapping(do step) step {
	return func(s *site) (string, error) {
		s = s.clone()
		s.api.HTTP = &http.Client{Transport: wrapHeader{s.api.HTTP.Transport}}
		return do(s)
	}
}

type wrapHeader struct{ next http.RoundTripper }

func (w wrapHeader) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("X-Vault-Wrap-TTL", "1m")
	return w.next.RoundTrip(r)
}
