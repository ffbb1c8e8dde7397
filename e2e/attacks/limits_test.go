//go:build accept && linux

package attacks

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Requests were decoded before their fields and items were counted, and any number at a time.
//
// Tests cannot create a cgroup. The node gets the GOMEMLIMIT that it would derive from a cap of
// 512 MiB, and its peak anonymous memory must stay below that cap.
func TestWorstShapesUnderAMemoryCap(t *testing.T) {
	t.Parallel()
	const capMiB, concurrent, size = 512, 32, 5_000_000
	c := harness.Start(t, harness.Options{Nodes: 1, Env: []string{"GOMEMLIMIT=460MiB"}})
	g := processes(t, c)
	reader := clienttest.Connect(t, g.Config).KV("secret")
	if _, err := reader.Put(soon(t), "app", client.Bytes([]byte("x"))); err != nil {
		t.Fatal(err)
	}
	low := g.holder(t, `path "secret/data/own" { capabilities = ["create"] }`)
	conn := connect(t, g.api(0), low, grpc.WithDefaultCallOptions(grpc.ForceCodec(scramble{})))
	overHTTP := func(who identity, path, body string) func() string {
		return func() string { return g.ask(t, 0, who, "POST", "/v1/"+path, body).text }
	}
	overGRPC := func(method string, wire []byte) func() string {
		return func() string {
			return fmt.Sprint(conn.Invoke(soon(t), "/conclave.v1."+method, wire, new(conclavev1.Nothing)))
		}
	}
	const self, items, levels = "sys/capabilities-self", "list items; the limit is 200000", "the limit is 64 levels"
	call := func(body string) func() string {
		return overGRPC("Generic/Call", must(proto.Marshal(&conclavev1.CallRequest{Verb: "write", Path: self, Input: []byte(body)})))
	}
	wide := "{" + numbered(`"k%d":1`, 400_000) + "}"
	deep := `{"data":` + strings.Repeat("[", size/2) + strings.Repeat("]", size/2) + "}"
	long := `{"paths":[` + strings.Repeat("1,", size/2) + "1]}"
	commas := `{"paths":"` + strings.Repeat("a,", size/2) + `"}`
	shapes := []struct {
		name, limit string
		send        func() string
	}{
		{"wide", "fields; the limit is 10000", overHTTP(low, self, wide)},
		{"deep", levels, overHTTP(low, "secret/data/own", deep)},
		{"long", items, call(long)},
		{"long protobuf", "list items; the limit is 300000", overGRPC("KV/BatchGet", bytes.Repeat([]byte{0x0a, 0}, size/2))},
		// The rest run only at full size.
		{"wide and anonymous", "limited to 262144 bytes", overHTTP(identity{}, "sys/enrollment/enroll", wide)},
		{"wide over gRPC", "fields; the limit is 10000", call(wide)},
		{"deep over gRPC", levels, call(deep)},
		{"deep protobuf", levels, overGRPC("KV/BatchGet", bytes.Repeat([]byte{0x7b}, size))},
		{"long over HTTP", items, overHTTP(low, self, long)},
		{"long string", items, overHTTP(low, self, commas)},
		{"long string over gRPC", items, call(commas)},
		{"longest decoded list", "1000 paths", overHTTP(low, self, `{"paths":"`+strings.Repeat("a,", 199_999)+`"}`)},
		{"longest decoded protobuf", "256", overGRPC("KV/BatchGet", bytes.Repeat([]byte{0x0a, 0}, 300_000))},
	}
	for _, shape := range shapes[:testsize.Rounds(len(shapes), 4)] {
		responses := make(chan string, concurrent)
		for range concurrent {
			go func() { responses <- shape.send() }()
		}
		named := 0
		for range concurrent {
			if _, err := reader.Get(soon(t), "app"); err != nil {
				t.Errorf("%s: a read failed: %v", shape.name, err)
			}
			switch text := <-responses; {
			case strings.Contains(text, shape.limit):
				named++
			case !strings.Contains(text, "memory limit for decoding") && !strings.Contains(text, "MiB of incomplete requests"):
				t.Errorf("%s: the response names no limit: %.200s", shape.name, text)
			}
		}
		most := peakAnonymous(t, c.Nodes[0])
		t.Logf("%s: a peak of %d MiB; %d rejected for their shape, the others for lack of memory", shape.name, most, named)
		if most > capMiB || named == 0 {
			t.Errorf("%s: want at most %d MiB, and the error %q", shape.name, capMiB, shape.limit)
		}
	}
	sendLargestValidRequests(t, g)
	if most := peakAnonymous(t, c.Nodes[0]); most > capMiB {
		t.Errorf("valid requests took %d MiB", most)
	}
}

func sendLargestValidRequests(t *testing.T, g *target) {
	g.root(t, "POST", "sys/mounts/transit", `{"type":"transit"}`)
	g.root(t, "POST", "transit/keys/app", "")
	g.root(t, "POST", "sys/findings/sources/repo", `{"owner":"team"}`)
	item := `{"reference":"%d","key_version":1,"context":"","associated_data":"AAAA","plaintext":"` + strings.Repeat("A", 400) + `"}`
	finding := `{"place":{"path":"f%d","line":1,"rule":"test","world_readable":true},"class":"password","digest":"` + strings.Repeat("A", 43) + `="}`
	generic := conclavev1.NewGenericClient(connect(t, g.api(0), identity{token: g.RootToken}))
	for path, body := range map[string]string{
		"transit/encrypt/app":      `{"batch_input":[` + numbered(item, 10_000) + "]}",
		"sys/findings/report/repo": `{"kind":"files","paths":["."],"complete":true,"findings":[` + numbered(finding, 5000) + "]}",
		"secret/data/wide":         `{"options":{},"data":{` + numbered(`"k%d":1`, 10_000) + "}}",
		"secret/data/deep":         `{"data":{"a":` + strings.Repeat("[", 63) + strings.Repeat("]", 63) + "}}",
		"secret/data/long":         `{"data":{"a":[` + strings.Repeat("1,", 1<<19-5) + "11]}}",
	} {
		g.root(t, "POST", path, body)
		if _, err := generic.Call(soon(t), &conclavev1.CallRequest{Verb: "write", Path: path, Input: []byte(body)}); err != nil {
			t.Errorf("%s over gRPC: %v", path, err)
		}
	}
}

func numbered(format string, n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(all, ",")
}

// peakAnonymous is peak without the pages of mapped files, such as the binary. The kernel reclaims
// those before it kills a process.
func peakAnonymous(t *testing.T, n *harness.Node) int {
	_, rest, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID())))), "RssFile:")
	return peak(t, n) - must(strconv.Atoi(strings.Fields(rest)[0]))>>10
}
