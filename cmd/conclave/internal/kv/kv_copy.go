package kv

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func kvCopy() *cobra.Command {
	return copyCommand("copy", "cp", "Copy a secret and its metadata", false)
}

func kvMove() *cobra.Command {
	return cli.WithYes(copyCommand("move", "mv", "Move a secret; on a versioned mount, the source can be undeleted", true))
}

// mover moves or copies secrets.
type mover struct {
	c *cobra.Command
	// verb is "move" or "copy".
	verb           string
	moves, history bool
	// guarded is set once a secret has taken an approval requirement along.
	guarded bool
}

func copyCommand(name, alias, short string, moves bool) *cobra.Command {
	var recursive bool
	m := &mover{verb: name, moves: moves}
	m.c = &cobra.Command{
		Use: name + " FROM TO", Short: short, Args: cli.Positional("FROM", "TO"), ValidArgsFunction: cli.CompletePath,
		Long: short + `.

The secret keeps its age, its approval requirements and its known readers.
Policies, shares and syncs name paths, and do not follow it. In the directory of
an app, the secret gets the owner and environment labels of that app.

A move is rejected if a service refers to the secret, or if the secret would
leave a sync.`,
		Example: fmt.Sprintf(`  conclave kv %s secret/app/db secret/shop/db
  conclave kv %[1]s secret/app/db secret/shop/db --all-versions
  conclave kv %[1]s secret/app secret/shop --recursive`, name),
		RunE: func(_ *cobra.Command, args []string) error {
			if recursive {
				return m.directory(cli.TrimSlash(args[0]), cli.TrimSlash(args[1]))
			}
			return m.secret(args)
		},
	}
	m.c.Flags().BoolVar(&m.history, "all-versions", false, "include all readable versions, renumbered from 1 (default: only the latest)")
	m.c.Flags().BoolVarP(&recursive, "recursive", "r", false, name+" all secrets below the directory FROM")
	return m.c
}

func (m *mover) secret(args []string) error {
	c := m.c
	source, from, err := secretAt(c, args[0])
	if err != nil {
		return err
	}
	target, to, err := secretAt(c, args[1])
	if err != nil {
		return err
	}
	switch _, err := source.Describe(c.Context(), from); {
	case errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrNoRoute):
		return fmt.Errorf("%w; for a directory, add --recursive", err)
	case err != nil && !errors.Is(err, client.ErrUnversioned):
		return err
	case err != nil && m.moves:
		if err := cli.Confirm(c, "This permanently deletes %s after copying it, because its mount is not versioned.", cli.Printable(args[0])); err != nil {
			return err
		}
	case err == nil && m.history:
		if _, err := target.Describe(c.Context(), to); errors.Is(err, client.ErrUnversioned) {
			return cli.Usagef("the mount of %s is not versioned; omit --all-versions", cli.Printable(args[1]))
		}
	}
	version, err := m.onServer(args[0], args[1], source.Unversioned())
	if err != nil {
		return err
	}
	return showVersion(c, args[1], version, nil)
}

func (m *mover) withMount(path string) string {
	mount, rest := cli.SplitPath(m.c, path)
	return cli.TrimSlash(mount) + "/" + rest
}

// namespaceOfMount returns the child namespace that --mount begins with, including its slash, or
// "".
func (m *mover) namespaceOfMount(cluster *client.Client) string {
	mount := cli.TrimSlash(m.withMount(""))
	for i, c := range mount {
		if c != '/' {
			continue
		}
		if _, err := cluster.Call(m.c.Context(), "read", mount[:i]+"/sys/internal/ui/mounts"+mount[i:], nil); err == nil {
			return mount[:i+1]
		}
	}
	return ""
}

func (m *mover) request(namespace, from, to string) *conclavev1.MoveSecretRequest {
	return &conclavev1.MoveSecretRequest{From: m.withMount(from)[len(namespace):], To: m.withMount(to)[len(namespace):], Copy: !m.moves, AllVersions: m.history}
}

func (m *mover) onServer(from, to string, unversioned bool) (client.Version, error) {
	cluster, err := cli.Connect(m.c)
	if err != nil {
		return client.Version{}, err
	}
	namespace := m.namespaceOfMount(cluster)
	moved, err := cluster.MoveSecret(m.c.Context(), namespace, m.request(namespace, from, to))
	switch {
	case errors.Is(err, client.ErrAlreadyExists):
		err = errors.New(client.FromError(err).Message)
		if !m.moves {
			err = fmt.Errorf("%w. To merge all fields into a current value, run `conclave kv get FROM --raw | conclave kv patch TO -`", err)
		}
	case errors.Is(err, client.ErrLabelsMissing) && unversioned:
		err = fmt.Errorf("%w; the source has no labels, so set them on the destination with `conclave kv metadata put %s`, and retry", err, advice.Quote(cli.Printable(to)))
	case errors.Is(err, client.ErrLabelsMissing):
		err = fmt.Errorf("%w; set them on the source with `conclave kv metadata put %s`, and retry", err, advice.Quote(cli.Printable(from)))
	}
	if err != nil {
		return moved.Version, fmt.Errorf("failed to %s %s: %w", m.verb, cli.Printable(from), err)
	}
	if moved.RequirementsCopied {
		m.guarded = true
		cli.Warn(m.c, cli.Printable(to+" requires the same approval as "+from))
	}
	for _, what := range moved.LeftBehind {
		cli.Warn(m.c, cli.Printable(what+" does not apply to "+to))
	}
	for _, note := range moved.Notes {
		cli.Warn(m.c, cli.Printable(note))
	}
	return moved.Version, nil
}

// directory continues after a failure. A moved secret is deleted at its source, so a second run
// takes only the rest.
func (m *mover) directory(from, to string) error {
	source, folder, err := folderAt(m.c, from)
	if err != nil {
		return err
	}
	if strings.HasPrefix(to+"/", from+"/") {
		return cli.Usagef("cannot %s a directory into itself", m.verb)
	}
	var names []string
	result := struct {
		Written []written `json:"written"`
		Skipped int       `json:"skipped"`
		Failed  int       `json:"failed"`
	}{Written: []written{}}
	for e, err := range source.ListAll(m.c.Context(), folder) {
		switch {
		case err != nil:
			return err
		case e.Deleted || e.Version == 0 && !source.Unversioned():
			result.Skipped++
		default:
			names = append(names, e.Name)
		}
	}
	if len(names)+result.Skipped == 0 {
		return fmt.Errorf("there are no secrets below %s; for a single secret, omit --recursive", cli.Printable(from))
	}
	if m.moves {
		if err := m.checkSources(from, to, names); err != nil {
			return err
		}
		if err := m.checkDestinations(to, names); err != nil {
			return err
		}
	}
	if err := m.confirmDirectory(from, len(names), source.Unversioned()); err != nil {
		return err
	}
	var first error
	for _, name := range names {
		switch version, err := m.onServer(from+"/"+name, to+"/"+name, source.Unversioned()); {
		case err == nil:
			result.Written = append(result.Written, written{to + "/" + name, version})
		case errors.Is(err, client.ErrUnavailable), m.c.Context().Err() != nil:
			return fmt.Errorf("stopped after %d of %d secrets: %w", len(result.Written), len(names), err)
		default:
			if result.Failed++; first != nil {
				cli.Warn(m.c, cli.Printable(err.Error()))
			}
			first = cmp.Or(first, err)
		}
	}
	if m.guarded {
		cli.Warn(m.c, "a requirement for the whole directory is not copied; to cover new secrets, run `conclave approval require "+advice.Quote(cli.Printable(to))+" --approver NAMES`")
	}
	text := fmt.Sprintf("Wrote %d of %d secrets to %s.", len(result.Written), len(names), cli.Printable(to))
	if result.Skipped > 0 {
		text += fmt.Sprintf(" Skipped %d that are deleted or were already moved.", result.Skipped)
	}
	return cmp.Or(cli.Show(m.c, result, cli.Line(text)), first)
}

// checkSources keeps a service from being split by a secret that a second run could not move
// either.
func (m *mover) checkSources(from, to string, names []string) error {
	cluster, err := cli.Connect(m.c)
	if err != nil {
		return err
	}
	namespace := m.namespaceOfMount(cluster)
	for _, name := range names {
		if err := cli.Call(m.c, "write", namespace+"sys/move/check", m.request(namespace, from+"/"+name, to+"/"+name), nil); err != nil {
			return fmt.Errorf("nothing was moved, because %s cannot move: %w", cli.Printable(from+"/"+name), err)
		}
	}
	return nil
}

// checkDestinations stops a person's move if a destination exists. Scripts rely on moving the other
// secrets, and need no permission to list.
func (m *mover) checkDestinations(to string, names []string) error {
	if yes, _ := m.c.Flags().GetBool("yes"); yes || !cli.Interactive() {
		return nil
	}
	target, folder, err := folderAt(m.c, to)
	if err != nil {
		return err
	}
	taken := map[string]bool{}
	for e, err := range target.ListAll(m.c.Context(), folder) {
		if err != nil {
			if !errors.Is(err, client.ErrNotFound) {
				cli.Warn(m.c, "the destination was not checked, so the move can stop halfway: "+cli.Printable(err.Error()))
			}
			break
		}
		taken[e.Name] = true
	}
	for _, name := range names {
		if taken[name] {
			return fmt.Errorf("nothing was moved, because %s already exists; choose another directory, or add --yes to move the secrets that can move", cli.Printable(to+"/"+name))
		}
	}
	return nil
}

func (m *mover) confirmDirectory(from string, n int, unversioned bool) error {
	switch {
	case !m.moves || n == 0:
		return nil
	case unversioned:
		return cli.Confirm(m.c, "This permanently deletes all secrets below %s (%d) after copying them, because the mount is not versioned.", cli.Printable(from), n)
	}
	return cli.Confirm(m.c, "This moves all secrets below %s (%d). Programs that read the old paths will fail.", cli.Printable(from), n)
}
