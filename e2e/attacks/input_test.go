//go:build linux

package attacks

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"maps"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

var rewrite = flag.Bool("rewrite", false, "write what the servers say to testdata, to be read before it is committed")

// canary is a part of each bad text. No answer may repeat it.
const canary = "zq7canaryzq7"

// bad are values that nobody should send, by the kind of the field.
var bad = map[protoreflect.Kind]map[string]protoreflect.Value{
	protoreflect.StringKind: {
		"empty": text(""), "huge": text(strings.Repeat(canary, 100_000)), "NUL": text(canary + "\x00x"), "dots": text(canary + "/../x"),
		"slashes": text(canary + "//x"), "slash-behind": text(canary + "/"), "slash-before": text("/" + canary),
		"invisible": text(canary + "\u200b"), "long": text(strings.Repeat(canary, 300)), "newline": text(canary + "\nx"),
		// A placeholder of the same length that scramble replaces: the library does not send what
		// is not UTF-8.
		"not-UTF-8": text(canary + placeholder),
	},
	protoreflect.BytesKind: {
		"empty": octets(""), "huge": octets(strings.Repeat(canary, 100_000)), "NUL": octets(canary + "\x00"), "not-UTF-8": octets(canary + "\xff\xfe"),
		"other-JSON": octets(`["` + canary + `"]`), "half-JSON": octets(`{"` + canary + `":`),
		"deep-JSON": octets(strings.Repeat(`{"`+canary+`":`, 50_000) + "1" + strings.Repeat("}", 50_000)),
		"wide-JSON": octets(`{"a":[` + strings.Repeat("1,", 400_000) + "1]}"),
		"same-JSON": octets("{" + strings.Repeat(`"`+canary+`":1,`, 50_000) + `"x":1}`),
	},
	protoreflect.Uint32Kind: {"zero": protoreflect.ValueOfUint32(0), "greatest": protoreflect.ValueOfUint32(math.MaxUint32)},
	protoreflect.Uint64Kind: {"zero": protoreflect.ValueOfUint64(0), "greatest": protoreflect.ValueOfUint64(math.MaxUint64)},
	protoreflect.Int32Kind:  {"least": protoreflect.ValueOfInt32(math.MinInt32), "greatest": protoreflect.ValueOfInt32(math.MaxInt32)},
	protoreflect.Int64Kind:  {"least": protoreflect.ValueOfInt64(math.MinInt64), "greatest": protoreflect.ValueOfInt64(math.MaxInt64)},
	protoreflect.EnumKind:   {"unknown": protoreflect.ValueOfEnum(4711), "negative": protoreflect.ValueOfEnum(-1)},
	protoreflect.BoolKind:   {"true": protoreflect.ValueOfBool(true)},
}

const placeholder = "<invalid>"

func text(s string) protoreflect.Value   { return protoreflect.ValueOfString(s) }
func octets(s string) protoreflect.Value { return protoreflect.ValueOfBytes([]byte(s)) }

// scramble is a codec that sends bytes as they are and makes placeholders invalid UTF-8.
type scramble struct{}

func (scramble) Name() string { return "proto" }

func (scramble) Marshal(v any) ([]byte, error) {
	if raw, ok := v.([]byte); ok {
		return raw, nil
	}
	b, err := proto.Marshal(v.(proto.Message))
	return bytes.ReplaceAll(b, []byte(placeholder), []byte("\xff\xc0\xaf\xed\xa0\x80\xfe\xfe\xff")), err
}

func (scramble) Unmarshal(b []byte, v any) error { return proto.Unmarshal(b, v.(proto.Message)) }

// field is a way to a field of a message, through the messages that hold it.
type field []protoreflect.FieldDescriptor

func (f field) String() string {
	names := make([]string, len(f))
	for i, d := range f {
		names[i] = string(d.Name())
	}
	return strings.Join(names, ".")
}

func (f field) last() protoreflect.FieldDescriptor { return f[len(f)-1] }

// fieldsOf returns all fields below a message.
func fieldsOf(d protoreflect.MessageDescriptor, above field) (all []field) {
	for i := range d.Fields().Len() {
		f := append(slices.Clone(above), d.Fields().Get(i))
		all = append(all, f)
		if f.last().Message() != nil && !f.last().IsMap() {
			all = append(all, fieldsOf(f.last().Message(), f)...)
		}
	}
	return all
}

// set returns a copy of a message in which one field is changed. It makes what has to be around the
// field.
func (f field) set(in proto.Message, change func(protoreflect.Message, protoreflect.FieldDescriptor)) proto.Message {
	out := proto.Clone(in)
	m := out.ProtoReflect()
	for _, d := range f[:len(f)-1] {
		if !d.IsList() {
			m = m.Mutable(d).Message()
			continue
		}
		list := m.Mutable(d).List()
		if list.Len() == 0 {
			list.AppendMutable()
		}
		m = list.Get(0).Message()
	}
	change(m, f.last())
	return out
}

// change puts something into a field of a message that should not be there.
type change struct {
	name  string
	apply func(protoreflect.Message, protoreflect.FieldDescriptor)
}

// changes are all that is bad for a field.
func (f field) changes() []change {
	all := []change{{"absent", protoreflect.Message.Clear}, {"of-other-type", func(m protoreflect.Message, d protoreflect.FieldDescriptor) {
		m.Clear(d)
		m.SetUnknown(protowire.AppendFixed32(protowire.AppendTag(nil, d.Number(), protowire.Fixed32Type), 7))
	}}}
	d, kind := f.last(), f.last().Kind()
	switch {
	case d.IsMap():
		all, kind = append(all, change{"many", fillMap}), protoreflect.StringKind
	case d.IsList():
		all = append(all, change{"many", fillList})
	case d.Message() != nil:
		all = append(all, change{"without-fields", func(m protoreflect.Message, d protoreflect.FieldDescriptor) { m.Set(d, m.NewField(d)) }})
	}
	for name, value := range bad[kind] {
		all = append(all, change{name, func(m protoreflect.Message, d protoreflect.FieldDescriptor) {
			switch {
			case d.IsMap():
				m.Mutable(d).Map().Set(value.MapKey(), value)
			case d.IsList():
				list := m.NewField(d).List()
				list.Append(value)
				m.Set(d, protoreflect.ValueOfList(list))
			default:
				m.Set(d, value)
			}
		}})
	}
	slices.SortFunc(all, func(a, b change) int { return strings.Compare(a.name, b.name) })
	return all
}

const many = 20_000

func fillList(m protoreflect.Message, d protoreflect.FieldDescriptor) {
	for list := m.Mutable(d).List(); list.Len() < many; {
		list.Append(list.NewElement())
	}
}

func fillMap(m protoreflect.Message, d protoreflect.FieldDescriptor) {
	for i := range many {
		m.Mutable(d).Map().Set(text(fmt.Sprint(i)).MapKey(), text(canary))
	}
}

// court judges how services take bad requests.
type court struct {
	*testing.T
	world *world
	conn  grpc.ClientConnInterface
	// state tells whether anything has changed.
	state func() string
}

// judge sends each bad value in each field of each method, and compares the outcome with what is
// written in testdata, a line for each field. Whatever is not refused there has been looked at.
func (c *court) judge(file string, all []protoreflect.MethodDescriptor) {
	c.Helper()
	var out strings.Builder
	for _, m := range all {
		fmt.Fprintf(&out, "%s\n", short(m))
		for what, raw := range map[string][]byte{"garbage": []byte(canary + "\xff"), "half a message": {10, 200}} {
			if got := c.send(m, what, func() any { return raw }); got != "invalid" {
				c.Errorf("%s takes %s: %s", short(m), what, got)
			}
		}
		for _, f := range fieldsOf(m.Input(), nil) {
			fmt.Fprintf(&out, "  %s%s\n", f, c.outcomes(m, f))
		}
	}
	compare(c.T, file, out.String())
}

func (c *court) outcomes(m protoreflect.MethodDescriptor, f field) (line string) {
	ends := map[string]string{}
	for _, change := range f.changes() {
		end := c.send(m, f.String()+" "+change.name, func() any { return f.set(requests[short(m)](c.world), change.apply) })
		ends[end] += " " + change.name
	}
	for _, end := range slices.Sorted(maps.Keys(ends)) {
		line += " | " + end + ":" + ends[end]
	}
	return line
}

// send makes a call and returns how it ended: well, or with a typed error that does not repeat the
// value and has changed nothing.
func (c *court) send(m protoreflect.MethodDescriptor, what string, request func() any) string {
	for try := 0; ; try++ {
		in, before := request(), c.state()
		out, err := call(soon(c), c.conn, m, in, grpc.ForceCodec(scramble{}))
		got, problem := verdict(out, err)
		if problem != nil {
			c.Errorf("%s, %s: %.300v", short(m), what, problem)
		}
		if err != nil && (strings.Contains(err.Error(), canary) && !strings.HasPrefix(what, "policy ") || len(err.Error()) > 1000) {
			c.Errorf("%s, %s: the error repeats the value: %.300v", short(m), what, err) // authors of policies need to see the place
		}
		if got == "ok" || c.state() == before {
			return got
		}
		if try == 3 { // a cluster has affairs of its own, but not each time
			c.Errorf("%s, %s: refused as %s, and the state has changed", short(m), what, got)
			return got
		}
	}
}

func compare(t *testing.T, file, got string) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(string(b), "\n")
	for i, line := range strings.Split(got, "\n") {
		if i >= len(want) || want[i] != line {
			t.Fatalf("%s:%d: the servers say\n%s\nwhich is not what is written. If it is right, run the test with -rewrite", file, i+1, line)
		}
	}
}

// gRPC answers by itself what it cannot decode, such as text that is not UTF-8.
func TestBadInput(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	c := &court{T: t, world: w, conn: w.conn, state: func() string { return fmt.Sprint(revision(t, w.conn)) }}
	c.judge("testdata/input.txt", slices.DeleteFunc(api(), func(m protoreflect.MethodDescriptor) bool { return short(m) == "Sys.Join" }))
}

// Each node that joins keeps the leader busy for a while, so here the members are the state.
func TestBadInputOfJoins(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	c := &court{T: t, world: w, conn: w.conn, state: func() string { return fmt.Sprint(len(w.servers())) }}
	c.judge("testdata/joins.txt", methods("Sys.Join"))
}

// A sealed cluster answers nothing but its status, and takes nothing but shares.
func TestBadInputWhileSealed(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	prepared := map[string]proto.Message{}
	for _, m := range api() {
		prepared[short(m)] = requests[short(m)](w)
	}
	w.must("Sys.Seal", &conclavev1.SealRequest{})
	progress := func() string {
		return fmt.Sprint(w.must("Sys.Status", &conclavev1.StatusRequest{}))
	}
	c := &court{T: t, world: w, conn: connect(t, w.api(0), identity{}), state: progress}
	for _, m := range api() {
		if short(m) != "Sys.Status" && short(m) != "Sys.Unseal" {
			if got := c.send(m, "a good request", func() any { return prepared[short(m)] }); got != "sealed" {
				t.Errorf("%s of a sealed cluster: %s", short(m), got)
			}
		}
	}
	c.judge("testdata/sealed.txt", methods("Sys.Unseal"))
}

// Whoever could make the nodes forget shares could keep a cluster sealed. Sealed nodes had no way
// to know an operator, so anybody could.
func TestOnlyOperatorsForgetShares(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	client, _ := w.issue(&conclavev1.IssueCertificateRequest{Name: "client", Role: conclavev1.Role_ROLE_CLIENT})
	w.must("Sys.Seal", &conclavev1.SealRequest{})
	give := func(who identity, node int, in *conclavev1.UnsealRequest) (*conclavev1.UnsealResponse, error) {
		return conclavev1.NewSysClient(connect(t, w.api(node), who)).Unseal(soon(t), in)
	}
	for node := range w.nodes {
		testwait.Eventually(t, func() error {
			if r, err := give(identity{}, node, &conclavev1.UnsealRequest{Share: w.Shares[0]}); err != nil || !r.Sealed || r.Progress != 1 {
				return fmt.Errorf("a share counts as %v, %v", r, err)
			}
			return nil
		})
		for _, who := range []identity{{}, client, {certificate: w.member(t, 1).certificate}, {token: w.RootToken}} {
			_, err := give(who, node, &conclavev1.UnsealRequest{Reset_: true})
			wants(t, "a reset", err, "denied", "only an operator")
		}
		if r, err := give(w.asOperator(t), node, &conclavev1.UnsealRequest{Reset_: true}); err != nil || r.Progress != 0 {
			t.Errorf("the operator's reset: %v, %v", r, err)
		}
	}
}

// Members are believed no more than others.
func TestBadInputOfMembers(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	n4 := w.traitor("n4")
	conn, err := grpc.NewClient("passthrough:///n1.1", grpc.WithTransportCredentials(insecure.NewCredentials()), // the stream has its TLS
		grpc.WithContextDialer(func(ctx context.Context, server string) (net.Conn, error) {
			return n4.net.Dial(ctx, server, raftnet.GRPC)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := &court{T: t, world: w, conn: conn, state: func() string { return fmt.Sprint(revision(t, w.conn)) }}
	c.judge("testdata/members.txt", methods("Peer.Forward", "Peer.Renew")) // a handover is refused for a while after each one
}

// Whoever sets a node up by mistake, or with a broken program, can do it again.
func TestBadInputOfSetup(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	ended, stop := runs(t, "n8", dir, w.logs)
	defer func() { stop(); <-ended }()
	socket := filepath.Join(dir, server.SetupSocket)
	testwait.Eventually(t, func() error { _, err := os.Stat(socket); return err })
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := &court{T: t, world: w, conn: conn, state: func() string {
		files, err := filepath.Glob(dir + "/*")
		return fmt.Sprint(files, err)
	}}
	c.judge("testdata/setup.txt", methods("Setup"))
}
