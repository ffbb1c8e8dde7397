package kv

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
)

const onlyItsIssuer = "another system issued this value (issued_by=elsewhere) and would not know a random one: replace the value manually, at its issuer"

func (s *secret) issuedElsewhere() bool {
	return s.customField(exposure.IssuedBy) == exposure.Elsewhere
}

func (s *secret) describeIssuer(out *engine.Entry) {
	if s.issuedElsewhere() {
		out.IssuedElsewhere, out.NotGenerable = true, onlyItsIssuer
	}
	if n := s.customVersion(exposure.RetiredVersion); n < out.Version {
		out.RetiredVersion = n
	}
	out.SupersededVersion, out.Worker = s.customVersion(exposure.DeadVersion), s.customField(exposure.Worker)
	if s.customField(exposure.Account) != "" { // a database account has one password
		out.SupersededVersion = max(out.SupersededVersion, s.customVersion(exposure.ReplacedVersion))
	}
}

// customVersion returns 0 unless a key of the custom metadata has a version number.
func (s *secret) customVersion(key string) uint32 {
	n, err := strconv.ParseUint(s.customField(key), 10, 32)
	if err != nil {
		return 0
	}
	return uint32(n)
}

// clearDeadline removes an expiration that only asked for the value to be replaced.
func (e *edit) clearDeadline(next class.Value) error {
	if e.index.Expires == 0 || e.customField(exposure.ReplaceBy) != time.Unix(e.index.Expires, 0).UTC().Format(time.RFC3339) {
		return nil
	}
	i, _, err := e.earlier(next)
	if err == nil && i < 0 {
		e.index.Expires = 0
	}
	return err
}

// checkFiles rejects a value that an adopted server could not write to its files.
func (s *secret) checkFiles(kind kind, value []byte, r engine.Rotation) error {
	field := s.customField(exposure.Field)
	if field == "" || kind != object || r.Unfit == nil {
		return nil
	}
	text, _ := jsonobject.Text(jsonobject.Get(value, field))
	servers, err := s.adoptedFiles()
	for _, files := range servers {
		if slices.ContainsFunc(files.Quotings, func(q string) bool { return r.Unfit(q, string(text)) }) {
			return fault.New(fault.Precondition, "an adopted file on %q cannot hold the new value; generate only letters, digits and . _ -", files.Host)
		}
	}
	return err
}

func (s *secret) adoptedFiles() (all []exposure.Files, err error) {
	custom, err := decodeCustom(s.custom)
	for _, key := range slices.Sorted(maps.Keys(custom.GetFields())) {
		var files exposure.Files
		if strings.HasPrefix(key, exposure.ServerPrefix) && json.Unmarshal([]byte(custom.Fields[key]), &files) == nil {
			all = append(all, files)
		}
	}
	return all, err
}

func quotings(call *engine.Call) (all []string, err error) {
	e, err := open(call)
	if errors.Is(err, engine.ErrNoSecret) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	servers, err := e.adoptedFiles()
	for _, files := range servers {
		if all = append(all, files.Quotings...); files.Quotings == nil {
			all = append(all, "")
		}
	}
	return all, err
}

// listsOnlyServers reports whether a write changes nothing but the entries of adopted servers. A
// server that can only read causes such writes, so they must destroy no version.
func listsOnlyServers(m *conclavev1.Metadata) bool {
	custom := m.GetCustomMetadata()
	for key := range custom.GetFields() {
		if !strings.HasPrefix(key, exposure.ServerPrefix) {
			return false
		}
	}
	return len(custom.GetFields()) > 0 && proto.Equal(m, &conclavev1.Metadata{CustomMetadata: custom})
}
