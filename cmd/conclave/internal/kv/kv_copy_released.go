package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

var errTaken = errors.New("a secret already exists at the destination, possibly a deleted one; to merge the fields into a new version, run `conclave kv get FROM --raw | conclave kv patch TO -`")

// copyInClient moves or copies a secret in a cluster that has nodes before 0.4.0. It cannot copy
// readers or approval requirements.
func copyInClient(c *cobra.Command, args []string, history, moves bool) error {
	if f := c.Flag("request-approval"); f != nil && f.Value.String() != "" {
		return errors.New("the copy would not require approval; upgrade all nodes, so that the server can copy the requirement")
	}
	source, from, err := secretAt(c, args[0])
	if err != nil {
		return err
	}
	target, to, err := secretAt(c, args[1])
	if err != nil {
		return err
	}
	entry := inventoryEntry(c, args[0])
	if entry.GetCompromised() != nil {
		return fmt.Errorf("%s is marked as compromised, and a copy would lose the mark; replace the value first, or remove the mark with `conclave inventory dismiss`", cli.Printable(args[0]))
	}
	there := &chosen{kv: target, name: args[1], path: to}
	known, err := source.Describe(c.Context(), from)
	if errors.Is(err, client.ErrUnversioned) {
		return copyUnversioned(c, &chosen{kv: source, name: args[0], path: from}, there, moves)
	}
	if err != nil {
		return err
	}
	values, readable, err := versionsOf(c.Context(), source, known, history)
	if err != nil {
		return err
	}
	if _, err := target.Describe(c.Context(), to); err == nil { // metadata alone would pass the check-and-set
		return errTaken
	}
	var written client.Version
	switch {
	case !target.Unversioned():
		written, err = writeCopy(c.Context(), target, to, withAppLabels(c, known.Metadata, from, to), values, ageOf(c, entry))
	case history:
		return cli.Usagef("the mount of %s is not versioned; omit --all-versions", cli.Printable(args[1]))
	default:
		if err = createUnversioned(c, there, values[0]); err == nil && len(metadataFacts(known.Metadata).String()) > 0 {
			cli.Warn(c, "metadata was not copied, because the destination mount does not support it")
		}
	}
	if err != nil {
		if written.Number > 0 { // nobody may take an old value for the current one
			err = errors.Join(err, target.Delete(c.Context(), to, written.Number), errors.New("remove the partial copy with `conclave kv metadata purge` before you retry"))
		}
		if errors.Is(err, client.ErrLabelsMissing) {
			err = fmt.Errorf("%w; set them on the source with `conclave kv metadata put %s`, and retry", err, cli.Printable(args[0]))
		}
		return fmt.Errorf("failed to copy %s: %w", cli.Printable(args[0]), err)
	}
	if moves {
		if err := source.DeleteVersions(c.Context(), from, readable); err != nil {
			return fmt.Errorf("the secret was copied, but %s was not deleted: %w", cli.Printable(args[0]), err)
		}
		if now, err := source.Describe(c.Context(), from); err == nil && now.Current != known.Current {
			return fmt.Errorf("moved version %d, but version %d was written concurrently and remains at %s", known.Current, now.Current, cli.Printable(args[0]))
		}
	}
	return showVersion(c, args[1], written, nil)
}

// withAppLabels gives a copy the labels of its destination's app, which older nodes do not do. If
// the caller cannot read apps, a source with the labels of its own directory indicates one.
func withAppLabels(c *cobra.Command, m client.Metadata, from, to string) client.Metadata {
	source, destination := strings.Split(from, "/"), strings.Split(to, "/")
	if len(destination) < 4 || m.Owner == destination[0] && m.Environment == destination[2] {
		return m
	}
	cluster, err := cli.Connect(c)
	if err == nil {
		_, err = cluster.Call(c.Context(), "read", "sys/apps/"+strings.Join(destination[:3], "/"), nil)
	}
	byDirectory := len(source) >= 4 && m.Owner == source[0] && m.Environment == source[2]
	if err == nil || byDirectory && errors.Is(err, client.ErrDenied) {
		m.Owner, m.Environment = destination[0], destination[2]
		cli.Warn(c, "the copy gets the labels of its directory: owner="+m.Owner+", environment="+m.Environment)
	}
	return m
}

// versionsOf fails if the newest version is deleted: an older value must not become the current
// one.
func versionsOf(ctx context.Context, kv *client.KV, known *client.Description, history bool) (values []client.Value, readable []uint32, err error) {
	for _, v := range known.Versions {
		if v.Number != known.Current && !v.Gone() {
			readable = append(readable, v.Number)
		}
	}
	slices.Sort(readable)
	readable = append(readable, known.Current)
	for _, n := range readable {
		if history || n == known.Current {
			s, err := kv.GetVersion(ctx, known.Path, n)
			if err != nil {
				return nil, nil, err
			}
			values = append(values, s.Value())
		}
	}
	return values, readable, nil
}

// ageOf returns when the value of a secret last changed, so that a copy does not look rotated.
func ageOf(c *cobra.Command, entry *conclavev1.InventoryEntry) client.ChangedAt {
	if entry == nil {
		cli.Warn(c, "the copy counts as a new value for rotation, because you cannot read the age of the source at sys/inventory")
		return client.ChangedAt{}
	}
	return client.ChangedAt(entry.Changed.AsTime())
}

func writeCopy(ctx context.Context, kv *client.KV, path string, m client.Metadata, values []client.Value, changed client.ChangedAt) (written client.Version, err error) {
	for _, value := range values {
		next, err := kv.Put(ctx, path, value, client.CheckAndSet(written.Number), changed,
			client.SetClass(m.Class), client.SetOwner(m.Owner), client.SetEnvironment(m.Environment), client.SetSensitivity(m.Sensitivity), client.SetDescription(m.Description),
			client.SetCustom(m.Custom), client.SetMaxVersions(m.MaxVersions), client.SetDeleteVersionAfter(m.DeleteVersionAfter), client.SetCASRequired(m.CASRequired))
		if errors.Is(err, client.ErrCheckAndSet) {
			err = errTaken
		}
		if err != nil {
			return written, err
		}
		written = next
	}
	if m.Expires.IsZero() {
		return written, nil
	}
	now, err := kv.Describe(ctx, path)
	if err == nil && now.Expires.IsZero() { // the value does not state it itself
		err = kv.SetMetadata(ctx, path, client.SetExpires(m.Expires))
	}
	return written, err
}
