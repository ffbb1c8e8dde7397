package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func snapshotRestore() *cobra.Command {
	var logs []string
	var dryRun bool
	request := new(conclavev1.RestoreSnapshotRequest)
	c := cli.WithYes(&cobra.Command{
		Use: "restore FILE", Short: "Restore a snapshot to its original cluster or a new one",
		Long: `Restore a snapshot to its original cluster or a new one. If a restore is
interrupted, run it again to continue.

In the original cluster, missing mounts and secrets are restored, and a changed
secret gets the snapshot's value as a new version. The restore covers the current
namespace and its children. The command lists the paths and asks for
confirmation. It needs no key shares, and does not change tokens, policies,
identities or auth methods.

A secret is skipped if it keeps no history, or if its value in the snapshot is
compromised, revoked, rotated or destroyed. The command names what it omits, and
then exits with code 2.

A new cluster gets secrets, policies, identities, auth methods and settings, but
no tokens, SecretIDs or leases. The command prompts for the key shares that were
valid when the snapshot was saved. In scripts, pass them on standard input, one
per line. The cluster serves only operators until you run "conclave operator
confirm". With --audit, access and certificates that were revoked after the
snapshot stay revoked, and the paths of all lost writes are listed. To keep
enrolled servers and saved contexts working, use "conclave operator init
--from-snapshot" instead.

Databases accept only their latest passwords. After restoring an older snapshot
to a new cluster, use --credentials to restore those passwords from the latest
snapshot.`,
		Example: `  conclave operator snapshot restore monday.archive --dry-run
  conclave operator snapshot restore monday.archive --namespace shop --mount secret --missing-only
  cat share-1 share-2 share-3 | conclave operator snapshot restore monday.archive --audit /mnt/n1/audit --audit /mnt/n2/audit
  conclave operator snapshot restore friday.archive --credentials`,
		Args: cli.Positional("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			if err := setScope(c, request); err != nil {
				return err
			}
			if err := cli.RequireSupportedServer(c); err != nil {
				return err
			}
			preview := proto.CloneOf(request)
			preview.Verify, preview.Preview, preview.Credentials = true, true, false
			plan, err := sendPreview(c, args[0], preview)
			switch {
			case err != nil:
				return err
			case !plan.GetOwn():
				request.Verify = dryRun
				return restoreNew(c, args[0], request, plan, logs)
			case len(logs) > 0 && plan.GetMounts() == 0: // a restored mount takes its restrictions from them
				return cli.Usagef("omit --audit: the snapshot is from this cluster, so permissions are not changed")
			case request.Credentials:
				return cli.Usagef("the snapshot is from this cluster or its disaster recovery partner, and --credentials works only on a new cluster; " +
					"to take a lost password from it, run `conclave kv restore PATH --from FILE`")
			case dryRun:
				return cli.Show(c, ResponseView(plan), previewOf(plan, len(plan.GetSecrets())))
			case plan.GetRecords() == 0 && plan.GetMounts() == 0:
				return cmp.Or(cli.Show(c, ResponseView(plan), previewOf(plan, len(plan.GetSecrets()))), checkComplete(c, plan))
			}
			if _, err := addLostWrites(request, logs, args[0]); err != nil {
				return err
			}
			return restoreOwn(c, args[0], request, plan)
		},
	})
	f := c.Flags()
	f.BoolVar(&dryRun, "dry-run", false, "show what would be restored, and change nothing")
	f.BoolVar(&request.MissingOnly, "missing-only", false, "restore only secrets that have no current value")
	f.StringVar(&request.Mount, "mount", "", "restore only the mount at this `path`")
	f.BoolVar(&request.IncludeDestroyed, "include-destroyed", false, "also restore values that were destroyed after the snapshot")
	AllowRetiredKeys(c, request)
	f.StringArrayVar(&logs, "audit", nil, "`directory` or file with an audit log of the old cluster; repeat for each node")
	f.BoolVar(&request.Credentials, "credentials", false, "restore only the passwords of external systems")
	return cli.WithAllowIncomplete(c, "exit with code 0 although secrets, mounts or namespaces are left out")
}

// setScope limits a request to the configured namespace. A server of 0.7.0 obeys only the field
// OnlyNamespace.
func setScope(c *cobra.Command, request *conclavev1.RestoreSnapshotRequest) error {
	config, err := cli.Config(c)
	if err != nil {
		return err
	}
	request.Mount, request.OnlyNamespace = cli.TrimSlash(request.Mount), cli.TrimSlash(config.Namespace)
	request.Namespace = cmp.Or(request.OnlyNamespace, "/")
	selects := request.MissingOnly || request.IncludeDestroyed || request.Mount != "" || request.OnlyNamespace != ""
	switch {
	case c.Flags().Changed("mount") && request.Mount == "":
		return cli.Usagef("--mount needs a path")
	case selects && request.Credentials:
		return cli.Usagef("--credentials restores the passwords of external systems in the whole cluster, and cannot be combined with a namespace or a selection of mounts or secrets")
	}
	return nil
}

// checkComplete fails if a restore has omitted anything.
func checkComplete(c *cobra.Command, r *conclavev1.RestoreSnapshotResponse) error {
	if n := r.GetSkipped() + uint64(len(r.GetLeft())); n > 0 {
		return cli.Incomplete(c, "the restore omits %s", cli.Plural(n, "item"))
	}
	return nil
}

// AllowRetiredKeys adds the --allow-retired-keys flag.
func AllowRetiredKeys(c *cobra.Command, request *conclavev1.RestoreSnapshotRequest) {
	c.Flags().BoolVar(&request.AllowRetiredKeys, "allow-retired-keys", false, "trust a snapshot from before a rekey, which holders of the old shares could forge")
}

// pathsAsked is how many paths of each action the question lists.
const pathsAsked = 20

func restoreOwn(c *cobra.Command, path string, request *conclavev1.RestoreSnapshotRequest, plan *conclavev1.RestoreSnapshotResponse) error {
	if !plan.GetRetiredKeys() || request.AllowRetiredKeys { // otherwise the cluster rejects it, and says why
		if err := cli.Confirm(c, "%s", strings.TrimSpace(previewOf(plan, pathsAsked).String())); err != nil {
			return err
		}
	}
	out, err := send(c, path, request)
	if err != nil {
		return err
	}
	done := cli.Linef("Restored %s and %s. Added a new version to %s, and skipped %d.",
		cli.Plural(out.GetMounts(), "mount"), cli.Plural(out.GetMissing(), "missing secret"),
		cli.Plural(out.GetDifferent(), "changed secret"), out.GetSkipped())
	all := cli.Sections{done, secretPaths(out, len(out.GetSecrets())), leftOut(out), snapshotNotes(out)}
	if out.GetMounts() > 0 {
		all = append(all, replayAfterRestore(c, nil, plan.GetMade().AsTime()))
	}
	return cmp.Or(cli.Show(c, ResponseView(out), all), checkComplete(c, out))
}

func restoreNew(c *cobra.Command, path string, request *conclavev1.RestoreSnapshotRequest, known *conclavev1.RestoreSnapshotResponse, logs []string) (err error) {
	if request.Credentials && len(logs) > 0 {
		return cli.Usagef("omit --audit: --credentials does not change permissions")
	}
	lost, err := addLostWrites(request, logs, path)
	if err != nil {
		return err
	}
	out, err := sendWithShares(c, path, known.GetThreshold(), request)
	if err != nil {
		return err
	}
	verb, incomplete := "Restored", func() error { return checkComplete(c, out) }
	if request.Verify {
		verb, incomplete = "Would restore", func() error { return nil }
	}
	if request.Credentials {
		done := cli.Linef("%s %s with passwords of external systems.", verb, cli.Plural(out.GetRecords(), "record"))
		return cmp.Or(cli.Show(c, ResponseView(out), cli.Sections{done, leftOut(out)}), incomplete())
	}
	all := cli.Sections{cli.Linef("%s %s in %s and %s (not counting the root namespace).", verb,
		cli.Plural(out.GetRecords(), "record"), cli.Plural(out.GetMounts(), "mount"), cli.Plural(out.GetNamespaces(), "namespace")), leftOut(out)}
	for _, name := range out.GetSealedNamespaces() {
		all = append(all, cli.Linef("The namespace %s is sealed. Its key holders can unseal it at any time with `conclave namespace unseal`.", cli.Printable(name)))
	}
	if len(logs) > 0 {
		all = append(all, lost.text())
	}
	if all = append(all, snapshotNotes(out)); !request.Verify {
		all = append(all, replayAfterRestore(c, logs, known.GetMade().AsTime()))
		all = append(all, cli.Line("Only operators are served, and a restored snapshot schedule is paused, until you run `conclave operator confirm`."))
	}
	return cmp.Or(cli.Show(c, restoreView{out, out.GetMade().AsTime(), lost.view()}, all), incomplete())
}

func ownPlan(r *conclavev1.RestoreSnapshotResponse) string {
	if r.GetRecords() == 0 && r.GetMounts() == 0 && r.GetSkipped() == 0 {
		if len(r.GetLeft()) > 0 {
			return "A restore would change nothing and omit the following."
		}
		return "Nothing is missing or different."
	}
	return fmt.Sprintf("Restoring the snapshot of %s adds %s and %s.\nIt adds a new version to %s, and skips %d.",
		cli.FormatTime(r.GetMade().AsTime()), cli.Plural(r.GetMounts(), "mount"), cli.Plural(r.GetMissing(), "missing secret"),
		cli.Plural(r.GetDifferent(), "changed secret"), r.GetSkipped())
}

func previewOf(plan *conclavev1.RestoreSnapshotResponse, most int) cli.Sections {
	all := cli.Sections{cli.Line(ownPlan(plan)), secretPaths(plan, most), leftOut(plan), snapshotNotes(plan)}
	if plan.GetRetiredKeys() {
		all = append(all, cli.Line("The snapshot is authenticated by retired keys, so a holder of old key shares could have forged it."))
	}
	return all
}

// secretPaths lists at most so many secrets of each action.
func secretPaths(r *conclavev1.RestoreSnapshotResponse, most int) cli.Sections {
	if len(r.GetSecrets()) == 0 {
		return nil
	}
	t, shown := cli.NewTable("ACTION", "PATH", "REASON"), map[string]int{}
	for _, s := range r.GetSecrets() {
		if shown[s.GetAction()]++; shown[s.GetAction()] <= most {
			t = append(t, []string{s.GetAction(), cli.Printable(s.GetPath()), s.GetReason()})
		}
	}
	if more := r.GetMissing() + r.GetDifferent() + r.GetSkipped() - uint64(len(t)-1); more > 0 {
		return cli.Sections{t, cli.Linef("%d more are not shown. --dry-run lists up to 1000 for each action.", more)}
	}
	return cli.Sections{t}
}

func leftOut(r *conclavev1.RestoreSnapshotResponse) (all cli.Sections) {
	for _, left := range r.GetLeft() {
		all = append(all, cli.Linef("Not restored: %s", left))
	}
	return all
}

func snapshotNotes(r *conclavev1.RestoreSnapshotResponse) (all cli.Sections) {
	for _, note := range r.GetNotes() {
		all = append(all, cli.Linef("Note: %s", note))
	}
	return all
}

// ResponseView has its time as text in JSON, like all others.
func ResponseView(r *conclavev1.RestoreSnapshotResponse) any {
	return restoreView{r, r.GetMade().AsTime(), nil}
}

type restoreView struct {
	*conclavev1.RestoreSnapshotResponse
	Made      time.Time      `json:"made"`
	LostPaths []lostPathView `json:"lost_paths,omitempty"`
}

// RestoreSecret restores the one secret of a request. For a snapshot of another cluster, it asks
// for the key shares.
func RestoreSecret(c *cobra.Command, path string, request *conclavev1.RestoreSnapshotRequest) (*conclavev1.RestoreSnapshotResponse, error) {
	preview := &conclavev1.RestoreSnapshotRequest{Verify: true, Secret: request.Secret, Namespace: request.Namespace}
	plan, err := sendPreview(c, path, preview)
	if err == nil && !plan.GetOwn() {
		request.Shares, err = askShares(c, plan.GetThreshold())
		defer wipeShares(request.Shares)
		if err == nil {
			preview.Shares = request.Shares
			_, err = sendPreview(c, path, preview)
		}
	}
	if err != nil {
		return nil, err
	}
	return send(c, path, request)
}

// sendPreview rejects the plan of a server of 0.7.0 if it would destroy a value.
func sendPreview(c *cobra.Command, path string, preview *conclavev1.RestoreSnapshotRequest) (*conclavev1.RestoreSnapshotResponse, error) {
	plan, err := send(c, path, preview)
	all := plan.GetSecrets()
	if i := slices.IndexFunc(all, func(s *conclavev1.SnapshotSecret) bool { return s.GetAction() == "replace" }); i >= 0 {
		return nil, fmt.Errorf("the server would destroy the present value of %s, which keeps no history; upgrade the server, or move the secret away first", cli.Printable(all[i].GetPath()))
	}
	return plan, err
}

// sendWithShares asks for the key shares of a snapshot and sends it with them.
func sendWithShares(c *cobra.Command, path string, threshold uint32, request *conclavev1.RestoreSnapshotRequest) (out *conclavev1.RestoreSnapshotResponse, err error) {
	request.Shares, err = askShares(c, threshold)
	defer wipeShares(request.Shares)
	if err != nil {
		return nil, err
	}
	return send(c, path, request)
}

// send sends a snapshot with a request to the first node that serves.
func send(c *cobra.Command, path string, request *conclavev1.RestoreSnapshotRequest) (out *conclavev1.RestoreSnapshotResponse, err error) {
	config, err := cli.Config(c)
	if err != nil {
		return nil, err
	}
	config.Namespace = "" // the cluster as a whole is operated from the root
	cluster, err := client.New(config)
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	cli.Spinner.Start("sending the snapshot")
	for range config.Addresses { // the client moves to another node after such an error
		if out, err = uploadSnapshot(c, cluster, path, request); !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, client.ErrSealed) {
			break
		}
	}
	return out, err
}

func uploadSnapshot(c *cobra.Command, cluster *client.Client, path string, request *conclavev1.RestoreSnapshotRequest) (*conclavev1.RestoreSnapshotResponse, error) {
	f, err := os.Open(path) //nolint:gosec // the user's own file
	if err != nil {
		return nil, err
	}
	defer f.Close()
	stream, err := cluster.Sys().RestoreSnapshot(c.Context())
	if err != nil {
		return nil, err
	}
	return sendChunks(stream, request, f, func(b []byte) *conclavev1.RestoreSnapshotRequest { return &conclavev1.RestoreSnapshotRequest{Data: b} })
}

func sendChunks[In, Out any](stream grpc.ClientStreamingClient[In, Out], request *In, f io.Reader, chunk func([]byte) *In) (*Out, error) {
	buffer := make([]byte, 256<<10)
	for next := request; stream.Send(next) == nil; { // after an error, the response says why
		n, err := f.Read(buffer)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		next = chunk(buffer[:n])
	}
	return stream.CloseAndRecv()
}
