package vaulthttp

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// envelope is what every answer with data looks like.
type envelope struct {
	RequestID     string
	LeaseID       string
	Renewable     bool
	LeaseDuration uint64
	Data          json.RawMessage
	WrapInfo      *wrapInfo
	Warnings      []string
	Auth          json.RawMessage
	MountType     string
	// Twice says that the fields of the data stand beside it as well.
	Twice bool
}

type wrapInfo struct {
	Token           string `json:"token"`
	Accessor        string `json:"accessor"`
	TTL             uint64 `json:"ttl"`
	CreationTime    string `json:"creation_time"`
	CreationPath    string `json:"creation_path"`
	WrappedAccessor string `json:"wrapped_accessor,omitempty"`
}

// around are the envelope's own fields.
var around = []string{"request_id", "lease_id", "renewable", "lease_duration", "data", "wrap_info", "warnings", "auth", "mount_type"}

// append writes the envelope in the order of Vault's fields. Its data is JSON already, and is not
// read again.
func (e *envelope) append(b []byte) []byte {
	b = append(append(b, `{"request_id":"`...), e.RequestID...)
	lease := []byte(`""`)
	if e.LeaseID != "" {
		lease, _ = json.Marshal(e.LeaseID) // text always encodes
	}
	b = append(append(append(b, `","lease_id":`...), lease...), `,"renewable":`...)
	b = strconv.AppendUint(append(strconv.AppendBool(b, e.Renewable), `,"lease_duration":`...), e.LeaseDuration, 10)
	b = orNull(append(b, `,"data":`...), e.Data)
	var wrap, warnings []byte
	if e.WrapInfo != nil {
		wrap, _ = json.Marshal(e.WrapInfo) // text and numbers always encode
	}
	if len(e.Warnings) > 0 {
		warnings, _ = json.Marshal(e.Warnings)
	}
	b = orNull(append(b, `,"wrap_info":`...), wrap)
	b = orNull(append(b, `,"warnings":`...), warnings)
	b = orNull(append(b, `,"auth":`...), e.Auth)
	b = append(append(append(b, `,"mount_type":"`...), e.MountType...), '"')
	if e.Twice {
		b = e.appendData(b)
	}
	return append(b, "}\n"...)
}

func orNull(b, value []byte) []byte {
	if value == nil {
		return append(b, "null"...)
	}
	return append(b, value...)
}

func (e *envelope) appendData(b []byte) []byte {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(e.Data, &fields) // what is no object has no fields
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains(around, name) {
			quoted, _ := json.Marshal(name) // text always encodes
			b = append(append(append(append(b, ','), quoted...), ':'), fields[name]...)
		}
	}
	return b
}

// leased is an answer that its reader should ask for again after a while.
type leased interface{ GetLeaseDuration() uint64 }

func (x *exchange) succeed(op *core.Op, result core.Result) {
	if out, ok := result.Output.(*conclavev1.RawResponse); ok && x.raw() != nil {
		x.replyRaw(out)
		return
	}
	e := &envelope{RequestID: x.id, Warnings: result.Warnings, MountType: mountType(op)}
	switch out := result.Output.(type) {
	case nil:
	case *conclavev1.Document:
		x.reply(http.StatusOK, []string{out.ContentType}, []byte(out.Text))
		return
	case *conclavev1.WrapInfo:
		e.WrapInfo = &wrapInfo{
			Token: out.Token, Accessor: out.Accessor, TTL: out.Ttl, CreationPath: out.CreationPath, WrappedAccessor: out.WrappedAccessor,
			CreationTime: out.CreationTime.AsTime().Format(time.RFC3339Nano),
		}
	default:
		data, err := x.Core.Encode(out)
		if err != nil {
			x.fail(err)
			return
		}
		if _, isLogin := out.(*conclavev1.LoginResponse); isLogin {
			e.Auth = data
		} else if !bytes.Equal(data, []byte("{}")) {
			e.Data = data
		}
	}
	switch l := result.Output.(type) {
	case *conclavev1.Leased:
		e.LeaseID, e.Renewable, e.LeaseDuration = l.Lease.Id, l.Lease.Renewable, l.Lease.Ttl
	case leased:
		e.LeaseDuration = l.GetLeaseDuration()
	}
	silent := e.Data == nil && e.LeaseID == "" && e.Auth == nil && e.WrapInfo == nil && len(e.Warnings) == 0
	switch empty := op.Verb.Lists() && (bytes.HasPrefix(e.Data, noKeys) || bytes.HasPrefix(e.Data, noInfo)); {
	case empty && len(e.Warnings) == 0:
		x.write(http.StatusNotFound, nothing)
	case empty:
		x.tell(http.StatusNotFound, e)
	case silent && op.Verb != engine.Read:
		x.w.WriteHeader(http.StatusNoContent)
	default:
		status := http.StatusOK
		if route := x.endpoint.Route; route.Vault.Status != nil && e.Data != nil {
			status = route.Vault.Status(lease.Answer(result.Output))
		}
		if status == http.StatusNoContent && len(e.Warnings) > 0 {
			status, e.Data = http.StatusOK, nil
		}
		x.shape(e)
		x.tell(status, e)
	}
}

// These are lists without names, some of which tell more of each name.
var noKeys, noInfo = []byte(`{"keys":[]`), []byte(`{"key_info":{},"keys":[]`)

// mountType is what Vault calls the mount that has answered.
func mountType(op *core.Op) string {
	switch op.Mount {
	case "sys":
		return "system"
	case "kv-v1":
		return "kv"
	}
	return op.Mount
}

// shape gives the data the form that it has at the path that was asked for.
func (x *exchange) shape(e *envelope) {
	if form := x.endpoint.Spelling.Form; form != nil {
		if fields := map[string]json.RawMessage(nil); json.Unmarshal(e.Data, &fields) == nil {
			form(fields)
			e.Data, _ = json.Marshal(fields) // what was JSON is JSON
		}
	}
	e.Twice = e.Data != nil && (x.endpoint.Route.Vault.Beside || x.endpoint.Spelling.Beside)
}

// These are shared by all answers, so that none makes its own.
var (
	isJSON  = []string{"application/json"}
	noStore = []string{"no-store"}
)

func (x *exchange) tell(status int, e *envelope) {
	x.reply(status, isJSON, e.append(make([]byte, 0, len(e.Data)+len(e.Auth)+256)))
}

// write answers without an envelope.
func (x *exchange) write(status int, body any) {
	text, _ := plainjson.Marshal(body) // these are structs of our own
	x.reply(status, isJSON, append(text, '\n'))
}

func (x *exchange) reply(status int, kind []string, text []byte) {
	if status == http.StatusNoContent || status == http.StatusNotModified { // which never have a body, nor the length of one
		x.w.WriteHeader(status)
		return
	}
	h := x.w.Header()
	h["Content-Type"], h["Cache-Control"], h["Content-Length"] = kind, noStore, []string{strconv.Itoa(len(text))}
	x.w.WriteHeader(status)
	x.send(text)
}
