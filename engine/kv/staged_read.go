package kv

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func getStaged(_ context.Context, call *engine.Call, in *conclavev1.StagedGetRequest) (*conclavev1.StagedSecret, error) {
	s, err := withStages(open(call))
	if err != nil {
		return nil, err
	}
	v := s.withLabel(cmp.Or(in.Stage, labelCurrent))
	if in.VersionId != "" {
		v = s.withID(in.VersionId)
	}
	switch {
	case s.deletedAt() != 0:
		return nil, errDeleted
	case v == nil:
		return nil, fault.New(fault.NotFound, "the secret has no version with this ID or staging label")
	case in.Stage != "" && !slices.Contains(v.Stages, in.Stage):
		return nil, fault.New(fault.Precondition, "the version with this ID does not have this staging label")
	}
	out := &conclavev1.StagedSecret{Versions: []*conclavev1.StagedVersion{v}, CurrentVersion: s.index.Version, Naming: s.record.Naming}
	if v.Number != 0 {
		out.Value, err = literalValue(call, v.Number)
	} else {
		out.Value, err = s.valueOf(v)
	}
	if err != nil {
		return nil, err
	}
	if n, _ := stagedVersionIn(out); n != s.index.Version { // readers are recovered from the audit log
		call.Audit("version", strconv.FormatUint(uint64(n), 10))
	}
	out.Tags, err = s.tags()
	return out, err
}

func stagedVersionIn(response proto.Message) (version uint32, made uint64) {
	s := response.(*conclavev1.StagedSecret)
	v := s.Versions[0]
	return cmp.Or(v.Number, s.CurrentVersion+1), uint64(v.Created.AsTime().UnixNano())
}

func (s *staged) tags() (map[string]string, error) {
	tags := map[string]string{}
	for _, key := range s.record.EmptyTags {
		tags[key] = ""
	}
	custom, err := decodeCustom(s.custom)
	maps.Copy(tags, custom.GetFields())
	return tags, err
}

func describeStaged(_ context.Context, call *engine.Call, _ *conclavev1.StagedRequest) (*conclavev1.StagedSecret, error) {
	s, err := withStages(open(call))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.StagedSecret{
		Name: call.Path, Naming: s.record.Naming, Description: s.description(), CurrentVersion: s.index.Version,
		Created: timestampOf(s.created), Updated: timestampOf(s.updated), Versions: s.visible(),
	}
	if at := s.deletedAt(); at != 0 {
		out.Deleted = timestampOf(at)
	}
	out.Tags, err = s.tags()
	return out, err
}

// visible returns each version that can be read, or that a restore of the secret makes readable.
func (s *staged) visible() (all []*conclavev1.StagedVersion) {
	seen, restorable := map[string]bool{}, s.restorable()
	for i, v := range slices.Backward(s.record.Versions) {
		if !seen[v.Id] && (isDraft(v) || s.isLive(s.versions[i]) || restorable[i]) {
			all = append(all, v)
		}
		seen[v.Id] = true
	}
	slices.Reverse(all)
	return all
}

// maxListed ends a page early, so that a node can forward it.
const maxListed = 2 << 20

func listStaged(ctx context.Context, call *engine.Call, in *conclavev1.StagedListRequest) (*conclavev1.StagedListResponse, error) {
	if err := cmp.Or(engine.CheckLine("the name to continue after", in.After, maxName), engine.CheckLine("the prefix", in.Prefix, maxName)); err != nil {
		return nil, err
	}
	out, limit := new(conclavev1.StagedListResponse), int(min(cmp.Or(in.Limit, maxPage), maxPage))
	size, last := 0, ""
	for name := range engine.Below(call.Tx, call.Path, max(in.After, justBefore(in.Prefix))) {
		if !strings.HasPrefix(name, in.Prefix) {
			break
		}
		if len(out.Secrets) == limit || size > maxListed {
			out.NextAfter = &last
			break
		}
		one := &engine.Call{Path: path.Join(call.Path, name), Now: call.Now, Tx: call.Tx}
		secret, err := describeStaged(ctx, one, nil)
		if errors.Is(err, engine.ErrNoSecret) { // the caller may see only its name
			secret = &conclavev1.StagedSecret{Name: one.Path}
		} else if err != nil {
			return nil, err
		}
		secret.Versions = slices.DeleteFunc(secret.Versions, func(v *conclavev1.StagedVersion) bool { return len(v.Stages) == 0 })
		out.Secrets, size, last = append(out.Secrets, secret), size+proto.Size(secret), name
	}
	return out, nil
}

// justBefore returns a key that sorts between a printable string and all smaller names.
func justBefore(s string) string {
	if s == "" {
		return ""
	}
	return s[:len(s)-1] + string([]byte{s[len(s)-1] - 1, 0xff})
}
