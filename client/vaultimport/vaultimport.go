// Package vaultimport copies what a running Vault or OpenBao holds into a Conclave cluster.
//
// Each thing is first looked for in the cluster, and copied whole if it is missing. So an import
// that was interrupted goes on by being run again, and nothing is there twice. The source is only
// read.
//
// What the cluster would refuse is found out here, by the same code, so a dry run reports what the
// import will. Nobody gets more rights than at the source: what would lose a limit on its way stays
// behind.
package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Options say what is copied.
type Options struct {
	// Mounts are the paths of those whose secrets are copied, and then nothing else is. Empty means
	// everything.
	Mounts []string
	// DryRun changes nothing, and reports what an import would do.
	DryRun bool
	// Progress, if set, hears of each thing before it is copied. It is called by several
	// goroutines.
	Progress func(path string)
}

// Report is what became of the things in the source.
type Report struct {
	// Copied and Present count the things that were copied and those that were there already, by
	// their kind: mounts, secrets, versions, policies, methods, roles (users are roles, too),
	// entities, groups, quotas, settings, keys.
	Copied  map[string]int `json:"copied"`
	Present map[string]int `json:"present"`
	// Left are the things that could not be taken over.
	Left []Left `json:"left"`
}

// Left is a thing that stays behind.
type Left struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
	// Urgent says that somebody whom the source has disabled can log in to the cluster.
	Urgent bool `json:"urgent,omitempty"`
}

// Run copies from a source into a cluster. Its error is for what keeps it from going on; the report
// then says how far it came.
func Run(ctx context.Context, from *Source, to *client.Client, o Options) (*Report, error) {
	i := &importer{
		from: from, to: to, Options: o, methods: map[string]*method{}, accessors: map[string]string{}, absent: map[string]bool{}, denies: map[string]bool{},
		groups: map[string]*group{}, entities: map[string]string{}, groupIDs: map[string]string{}, strangers: map[string]string{},
		report: Report{Copied: map[string]int{}, Present: map[string]int{}, Left: []Left{}},
	}
	err := from.checkNamespace(ctx)
	if err == nil {
		err = i.run(ctx)
	}
	slices.SortFunc(i.report.Left, func(a, b Left) int {
		if a.Urgent != b.Urgent {
			return map[bool]int{true: -1, false: 1}[a.Urgent]
		}
		return cmp.Or(strings.Compare(a.Path, b.Path), strings.Compare(a.Reason, b.Reason))
	})
	return &i.report, err
}

type importer struct {
	Options
	from *Source
	to   *client.Client

	// here are the auth methods of the cluster by their paths below auth.
	here map[string]*method
	// methods are the auth methods that the cluster has as well, or will have, by their paths.
	methods map[string]*method
	// accessors has for each auth method of the source the one by which the cluster knows it.
	accessors map[string]string
	// strangers says why the cluster may know somebody else by the names of an auth method. It has
	// the accessors of the source.
	strangers map[string]string
	// absent are policies that stay behind, unless the cluster has one that allows no more. "*"
	// stands for all.
	absent map[string]bool
	// denies are policies of the source that deny something.
	denies map[string]bool
	// groups are those of the source by their ids. Entities and groups have other ids in the
	// cluster, see entities and groupIDs.
	groups             map[string]*group
	entities, groupIDs map[string]string

	mu     sync.Mutex
	report Report
	// missingLabels are the labels that an item of the current mount was rejected for.
	missingLabels []string
}

// run begins with the mounts of both sides, so that a wrong address, token or namespace shows
// before anything is copied.
func (i *importer) run(ctx context.Context) error {
	var theirs, ours map[string]mount
	data, err := i.from.read(ctx, "sys/mounts", "")
	if err == nil && data == nil {
		err = errors.New("the source has no such namespace")
	}
	if err == nil {
		err = json.Unmarshal(data, &theirs)
	}
	if errors.Is(err, errForbidden) {
		// Vault refuses a token that it does not know as it refuses one without the right.
		if _, own := i.from.read(ctx, "auth/token/lookup-self", ""); errors.Is(own, errForbidden) {
			return errors.New("the source rejected the token: it is invalid, expired or revoked; check VAULT_TOKEN, or unset it to be prompted")
		}
		return fmt.Errorf("sys/mounts: %w", err)
	}
	if err != nil {
		return err
	}
	for _, path := range i.Mounts {
		if theirs[strings.Trim(path, "/")+"/"].Type == "" {
			return fmt.Errorf("the source has no mount %s", path)
		}
	}
	if data, err = i.to.Call(ctx, "read", "sys/mounts", nil); err != nil {
		return err
	}
	if err := json.Unmarshal(data, &ours); err != nil {
		return err
	}
	if len(i.Mounts) == 0 {
		// Whoever can log in has all that restricts them by then.
		for _, step := range []func(context.Context) error{i.authMethods, i.readGroups, i.policies, i.findStrangers, i.identities, i.secondFactors, i.roles, i.quotas, i.identityTokens, i.others} {
			if err := step(ctx); err != nil {
				return err
			}
		}
	}
	return i.engines(ctx, theirs, ours)
}

func (i *importer) copied(kind string, n int)  { i.count(i.report.Copied, kind, n) }
func (i *importer) present(kind string, n int) { i.count(i.report.Present, kind, n) }

func (i *importer) count(into map[string]int, kind string, n int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	into[kind] += n
}

func (i *importer) left(path, format string, args ...any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.report.Left = append(i.report.Left, Left{Path: path, Reason: fmt.Sprintf(format, args...)})
}

// rejected reports an item that is not imported because of an error. In a dry run, the error comes
// from a local engine instead of the cluster.
func (i *importer) rejected(path string, err error) {
	i.left(path, "%s", err)
	if labels := append(client.MissingLabels(err), fault.MissingLabels(err)...); labels != nil {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.missingLabels = labels
	}
}

// open notes that somebody whom the source has disabled can log in.
func (i *importer) open(path, format string, args ...any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.report.Left = append(i.report.Left, Left{Path: path, Reason: fmt.Sprintf(format, args...), Urgent: true})
}

// forbidden notes that the token may not read something. It stays behind alone: somebody may want
// to copy only what they can read.
func (i *importer) forbidden(path string, err error) bool {
	if !errors.Is(err, errForbidden) {
		return false
	}
	if strings.HasPrefix(path, entityFolder) {
		i.open(path, "%s, so entities that are disabled at the source can log in here: grant the token read and list on identity/*, and run the import again", err)
	} else {
		i.rejected(path, err)
	}
	return true
}

// all copies each thing in a folder of the source, a few at once.
func (i *importer) all(ctx context.Context, folder string, few int, each func(ctx context.Context, name string) error) error {
	names, err := i.from.list(ctx, folder)
	if i.forbidden(folder, err) {
		return nil
	}
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(few)
	for _, name := range names {
		group.Go(func() error {
			err := each(ctx, name)
			if i.forbidden(folder+"/"+name, err) {
				return nil
			}
			return err
		})
	}
	return group.Wait()
}

// Reasons that many things have to stay behind.
const (
	differs = "it already exists in the cluster with different settings, which are left unchanged"
	lacking = "it would grant more than at the source, because the policy %s is not imported: create the policy here and run the import again"
	wider   = "it would grant more than at the source, because Conclave does not support %s"
	lesser  = "Conclave does not support %s; the other settings are imported"
)

// write changes the cluster. What the cluster refuses stays behind; other errors end the import.
func (i *importer) write(ctx context.Context, path string, input any) (answer json.RawMessage, written bool, err error) {
	if i.Progress != nil {
		i.Progress(path)
	}
	if i.DryRun {
		return nil, true, nil
	}
	answer, err = i.to.Call(ctx, "write", path, input)
	if refused(err) {
		i.rejected(path, err)
		return nil, false, nil
	}
	return answer, err == nil, err
}

// make is write for a thing that counts.
func (i *importer) make(ctx context.Context, kind, path string, input any) (made bool, err error) {
	if _, made, err = i.write(ctx, path, input); made {
		i.copied(kind, 1)
	}
	return made, err
}

// refused reports whether the cluster will never take what it was given.
func refused(err error) bool {
	for _, reason := range []client.Reason{client.ErrInvalid, client.ErrPrecondition, client.ErrCheckAndSet, client.ErrAlreadyExists, client.ErrNotFound} {
		if errors.Is(err, reason) {
			return true
		}
	}
	return false
}

// have reads what the cluster has at a path, nil when that is nothing.
func (i *importer) have(ctx context.Context, path string) (json.RawMessage, error) {
	out, err := i.to.Call(ctx, "read", path, nil)
	if errors.Is(err, client.ErrNotFound) {
		return nil, nil
	}
	return out, err
}

// find is have for an object that is compared. A path that the cluster cannot have stays behind.
func (i *importer) find(ctx context.Context, path string, into any) (found, ok bool, err error) {
	data, err := i.have(ctx, path)
	if refused(err) {
		i.rejected(path, err)
		return false, false, nil
	}
	if err != nil || data == nil {
		return false, err == nil, err
	}
	return true, true, json.Unmarshal(data, into)
}
