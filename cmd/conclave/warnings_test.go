//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// Commands that used Client.Call, or an RPC without a field for warnings, dropped them.
func TestWarningsOfACluster(t *testing.T) {
	t.Parallel()
	playInCluster(t, "testdata/script/loss/warnings.txtar")
}

// No cluster warns on a route of every family, so this test has a server that always warns.
func TestEveryFamilyPrintsAWarningOnce(t *testing.T) {
	t.Parallel()
	const none = "" // the package has no command that sends requests and then exits
	commands := map[string]string{
		"access": "auth list", "adopt": "adopt DIR --root DIR --app a/b --env dev --dry-run", "app": "app list", "auditlog": "audit sink list",
		"awsapi": "aws-api status", "breakglass": "breakglass list", "engines": "webhook list", "env": "env services",
		"evidence": "evidence list", "findings": "findings list", "generic": "read a/b", "govern": "checklist",
		"kv": "kv readers secret/a", "namespace": "namespace list", "operator": "operator share status rekey", "pki": "pki ca",
		"run": "run --path secret/a -- true", "scan": "scan --report source .", "snapshot": "operator snapshot schedule show",
		"ssh": "ssh setup", "sync": "sync list", "team": "team list", "transit": "transit create a",
		"changeview": none, "cli": none, "collector": none, "keyshare": none, "kubernetes": none, "node": none, "project": none, "recovery": none, "ui": none,
	}
	config := saveContext(t, startStub(t, warningServer{}))
	for _, family := range must(os.ReadDir("internal")) {
		line, listed := commands[family.Name()]
		if !listed {
			t.Errorf("add a command of the package %s to this test", family.Name())
		}
		if line == none {
			continue
		}
		var stdout, stderr strings.Builder
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, ".env"), []byte("DB_PASSWORD="+rand.Text()), 0o600); err != nil {
			t.Fatal(err)
		}
		c := exec.CommandContext(t.Context(), "conclave", strings.Fields(strings.ReplaceAll(line, "DIR", dir))...)
		c.Dir, c.Env, c.Stdout, c.Stderr = dir, []string{"XDG_CONFIG_HOME=" + config, "PATH=" + os.Getenv("PATH")}, &stdout, &stderr
		err := c.Run() // some commands reject the empty response
		if strings.Count(stderr.String(), "Warning: "+serverWarning) != 1 || strings.Contains(stdout.String(), serverWarning) {
			t.Errorf("conclave %s: %v\nstdout: %s\nstderr: %s", line, err, &stdout, &stderr)
		}
	}
}

// saveContext returns a value for XDG_CONFIG_HOME that has a default context.
func saveContext(t *testing.T, config client.Config) string {
	home := t.TempDir()
	if err := os.Mkdir(filepath.Join(home, "conclave"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, "conclave", "default.json"), must(json.Marshal(config)), 0o600); err != nil {
		t.Fatal(err)
	}
	return home
}

const serverWarning = "a warning from the server"

type warningServer struct {
	conclavev1.UnimplementedGenericServer
	conclavev1.UnimplementedSysServer
}

func (warningServer) ListMounts(context.Context, *conclavev1.ListMountsRequest) (*conclavev1.ListMountsResponse, error) {
	return new(conclavev1.ListMountsResponse), nil
}

func (warningServer) Call(context.Context, *conclavev1.CallRequest) (*conclavev1.CallResponse, error) {
	return &conclavev1.CallResponse{Output: []byte("{}"), Warnings: []string{serverWarning, serverWarning}}, nil
}

// Subscribe has the client read each secret itself.
func (warningServer) Subscribe(in *conclavev1.SubscribeRequest, out grpc.ServerStreamingServer[conclavev1.SubscribeResponse]) error {
	response := new(conclavev1.SubscribeResponse)
	for _, s := range in.Secrets {
		response.Updates = append(response.Updates, &conclavev1.SecretUpdate{Path: s.Path, ApiPath: s.ApiPath, ReadPath: s.Path, NotPushed: true})
	}
	if err := out.Send(response); err != nil {
		return err
	}
	<-out.Context().Done()
	return nil
}

type stub interface {
	conclavev1.GenericServer
	conclavev1.SysServer
}

// startStub serves a stub on loopback, with the certificate of a node.
func startStub(t *testing.T, s stub) client.Config {
	issuer, key := must(ca.New("test", time.Now())), must(ca.NewKey())
	subject := ca.Subject{Cluster: issuer.Cluster(), Role: ca.Node, Name: "n1", Incarnation: 1}
	der, _, err := issuer.Issue(must(ca.Request(key)), ca.Terms{Subject: subject, Now: time.Now(), TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})))
	conclavev1.RegisterGenericServer(server, s)
	conclavev1.RegisterSysServer(server, s)
	if subscriptions, ok := s.(conclavev1.SubscriptionsServer); ok {
		conclavev1.RegisterSubscriptionsServer(server, subscriptions)
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return client.Config{Addresses: []string{listener.Addr().String()}, CA: ca.EncodeCertificates(issuer.Certificate())}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
