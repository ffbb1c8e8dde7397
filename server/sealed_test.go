//go:build linux

package server_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
)

// nodeAlone is set in the process of a node whose memory is looked at.
const nodeAlone = "CONCLAVE_TEST_NODE"

// The process in which a cluster was made kept its key shares and the root token for as long as it
// ran, sealed or not.
func TestSharesLeaveTheMemory(t *testing.T) {
	if text := os.Getenv(nodeAlone); text != "" {
		runAlone(t, text)
		return
	}
	cfg, node := startAlone(t)
	config, secrets := initialise(t, cfg)
	operator := clienttest.Connect(t, config)
	unseal(t, operator, secrets)
	testwait.Eventually(t, func() error {
		_, err := operator.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v")))
		return err
	})
	seal(t, operator)
	if err := operator.Close(); err != nil { // the buffers of its connection have what it has sent
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		node.do("collect")
		for i, n := range inMemory(t, node.Process.Pid, secrets) {
			if n > 0 {
				return fmt.Errorf("secret %d of %d that init has given out is in the memory of a sealed node %d times", i+1, len(secrets), n)
			}
		}
		return nil
	})
}

// alone is a node in a process of its own.
type alone struct {
	*exec.Cmd
	t       *testing.T
	in      io.Writer
	answers *bufio.Reader
}

// startAlone starts the test anew in another process, where it is to call runAlone.
func startAlone(t *testing.T) (*server.Config, *alone) {
	t.Helper()
	at := clienttest.Addresses(1)[0]
	cfg := &server.Config{NodeID: "n1", DataDir: filepath.Join(t.TempDir(), "n1"), Advertise: at.Host, Listen: &at.Listen}
	text, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	node := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
	// The collector overwrites what it frees, so what is found afterwards is still referred to. Old
	// bytes would otherwise stay in the unused end of a span, which a heap dump lists as an object.
	node.Env = append(os.Environ(), nodeAlone+"="+string(text), "GODEBUG=clobberfree=1")
	in, err := node.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := node.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = node.Process.Kill(), node.Wait() })
	return cfg, &alone{node, t, in, bufio.NewReader(out)}
}

// do has the node do something with its memory, see runAlone.
func (a *alone) do(what string) {
	a.t.Helper()
	if _, err := fmt.Fprintln(a.in, what); err != nil {
		a.t.Fatal(err)
	}
	if line, err := a.answers.ReadString('\n'); line != "done\n" {
		a.t.Fatalf("the node says %q, %v", line, err)
	}
}

func unseal(t *testing.T, operator *client.Client, shares [][]byte) {
	t.Helper()
	for _, share := range shares[:3] {
		if _, err := operator.Sys().Unseal(t.Context(), &conclavev1.UnsealRequest{Share: share}); err != nil {
			t.Fatal(err)
		}
	}
}

func seal(t *testing.T, operator *client.Client) {
	t.Helper()
	if _, err := operator.Sys().Seal(t.Context(), new(conclavev1.SealRequest)); err != nil && !errors.Is(err, client.ErrSealed) {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		r, err := operator.Sys().Status(t.Context(), new(conclavev1.StatusRequest))
		if err == nil && !r.Sealed {
			err = errors.New("it is not sealed yet")
		}
		return err
	})
}

// initialise makes the cluster of a new node. It returns how an operator connects, and the key
// shares and the root token.
func initialise(t *testing.T, cfg *server.Config) (client.Config, [][]byte) {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := socket.Client(filepath.Join(cfg.DataDir, server.SetupSocket))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	setup := conclavev1.NewSetupClient(conn)
	r, err := setup.Init(t.Context(), &conclavev1.InitRequest{CertificateRequest: request}, grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := setup.ConfirmInit(t.Context(), &conclavev1.ConfirmInitRequest{ClusterId: r.ClusterId}); err != nil {
		t.Fatal(err)
	}
	encoded, err := ca.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	operator := client.Config{
		Addresses: []string{r.ApiAddress}, Cluster: r.ClusterId, CA: ca.EncodeCertificates(r.Ca),
		Certificate: ca.EncodeCertificates(r.Certificate), Key: encoded.Expose(),
	}
	return operator, append(r.Shares, []byte(r.RootToken))
}

// runAlone runs a node, and does with its memory what each line of input says: collect the garbage,
// dump what is left, or hoard the garbage and dump it, too.
func runAlone(t *testing.T, config string) {
	cfg := new(server.Config)
	if err := errors.Join(json.Unmarshal([]byte(config), cfg), cfg.Check()); err != nil {
		t.Fatal(err)
	}
	go func() {
		fmt.Println(server.Run(t.Context(), cfg, slog.New(slog.NewJSONHandler(io.Discard, nil))))
		os.Exit(1)
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch do, path, _ := strings.Cut(lines.Text(), " "); do {
		case "collect":
			free()
		case "dump":
			free()
			dumpHeap(t, path)
		case "hoard":
			debug.SetGCPercent(-1)
		case "dump-hoard":
			dumpHeap(t, path)
			debug.SetGCPercent(100)
		}
		fmt.Println("done")
	}
}

// free collects the garbage. Pools let go of what they hold at the second time.
func free() {
	debug.FreeOSMemory()
	debug.FreeOSMemory()
}

func dumpHeap(t *testing.T, path string) {
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	debug.WriteHeapDump(f.Fd())
}

// inMemory counts how often each text is in the writable memory of a process.
func inMemory(t *testing.T, pid int, texts [][]byte) []int {
	t.Helper()
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		t.Fatal(err)
	}
	mem, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer mem.Close()
	found, read := make([]int, len(texts)), 0
	const overlap = 256
	buffer := make([]byte, 4<<20)
	for line := range strings.Lines(string(maps)) {
		var from, to int64
		var mode string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &from, &to, &mode); err != nil || !strings.HasPrefix(mode, "rw-p") {
			continue
		}
		for ; from < to; from += int64(len(buffer)) - overlap {
			n, _ := mem.ReadAt(buffer[:min(int64(len(buffer)), to-from)], from)
			read += n
			for i, text := range texts {
				found[i] += bytes.Count(buffer[:n], text)
			}
		}
	}
	if read == 0 {
		t.Fatal("the memory of the node cannot be read")
	}
	return found
}
