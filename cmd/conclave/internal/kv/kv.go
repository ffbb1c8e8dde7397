package kv

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// Command returns "conclave kv".
func Command() *cobra.Command {
	c := cli.Group("kv", "Read and write key/value secrets",
		kvPut(), kvPatch(), kvGenerate(), cli.WithStale(kvGet()), kvEdit(), kvHistory(), kvDiff(), kvRollback(), kvCopy(), kvMove(), kvDelete(), kvUndelete(), kvDestroy(), kvRestore(), cli.WithStale(kvList()), cli.WithStale(kvSearch()), kvReaders(), kvWatch(), kvMetadata())
	c.Long = `Read and write key/value secrets.

A path starts with the mount: secret/app/db is the secret app/db in the mount
"secret". If the mount path contains a slash, pass it with --mount.

KV version 1 mounts support put, get, edit, list, copy, move and delete.
Deletions there are permanent.`
	c.PersistentFlags().String("mount", "", "mount path, if it is not the first segment of PATH")
	return c
}

func kvPut() *cobra.Command {
	var bytesFrom string
	var cas uint32
	var metadata metadataFlags
	c := &cobra.Command{
		Use:   "put PATH VALUE...",
		Short: "Write a new version of a secret",
		Long: `Write a new version of a secret. The new version replaces all fields. To change
only some fields, use "conclave kv patch". Removing variables from a secret
named config requires confirmation, or --yes.

` + cli.ValuesHelp,
		Example: `  conclave kv put secret/app/db user=app password             # prompts for the password
  conclave kv put secret/app/db user=app password=@pass.txt
  pwgen 32 1 | conclave kv put secret/app/db user=app password=-
  conclave kv put secret/web/tls certificate=@site.crt private_key=@site.key --class tls-cert --owner web
  conclave kv put secret/app/keystore --bytes app.jks
  conclave kv put secret/app/db @db.json --cas 0              # only if it does not exist`,
		Args:              cli.Positional("PATH", "[VALUE]..."),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			value, fields, err := readValue(c, args[1:], bytesFrom)
			if err != nil {
				return err
			}
			options := metadata.put(c)
			if c.Flags().Changed("cas") {
				options = append(options, client.CheckAndSet(cas))
			}
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			if err := confirmRemoval(c, args[0], fields, "\"env set\" or `conclave kv patch`"); err != nil {
				return err
			}
			version, err := kv.Put(c.Context(), path, value, options...)
			return showVersion(c, args[0], version, err)
		},
	}
	c.Flags().StringVar(&bytesFrom, "bytes", "", "store the raw bytes of this `file` instead of fields; - reads standard input")
	c.Flags().Uint32Var(&cas, "cas", 0, "check-and-set: write only if this is the current `version`; 0 requires that the secret does not exist")
	metadata.register(c)
	return cli.WithYes(c)
}

func readValue(c *cobra.Command, args []string, bytesFrom string) (client.Value, map[string]any, error) {
	if bytesFrom == "" {
		if len(args) == 0 {
			return client.Value{}, nil, cli.Usagef("VALUE is missing; use key to be prompted, key=@file or key=-")
		}
		fields, err := readSecretFields(c, args)
		return client.Object(fields), fields.Values, err
	}
	if len(args) > 0 {
		return client.Value{}, nil, cli.Usagef("--bytes cannot be combined with key/value arguments")
	}
	if bytesFrom != "-" {
		bytesFrom = "@" + bytesFrom
	}
	content, err := cli.ReadBytes(c, bytesFrom)
	if err == nil && len(content) == 0 {
		err = errors.New("the input is empty; nothing was written")
	}
	return client.Bytes(content), nil, err
}

// readSecretFields refuses a whole answer that was piped in instead of its data.
func readSecretFields(c *cobra.Command, args []string) (cli.Fields, error) {
	f, err := cli.ReadFields(c, args)
	has := func(name string) bool { return f.Values[name] != nil }
	switch {
	case err != nil:
	case isEnvelope(f):
		err = cli.Usagef("the input is the full output of `kv get -o json`; use `kv get --raw` for the value, or `kv copy` to copy a secret")
	case has("request_id") && has("lease_id") && has("lease_duration") && has("renewable") && has("data"):
		err = cli.Usagef("the input is a full Vault API response; use `vault kv get -field=data -format=json` for the value")
	}
	return f, err
}

type written struct {
	Path string `json:"path"`
	client.Version
}

func showVersion(c *cobra.Command, path string, version client.Version, err error) error {
	if err != nil {
		return withLabelFlags(err)
	}
	if mount, rest := cli.SplitPath(c, path); version.Number > 0 && strings.HasPrefix(rest, "data/") {
		cli.Warn(c, fmt.Sprintf("the secret is in a directory named data; did you mean %s/%s? Only policies and HTTP paths have data/ after the mount",
			mount, strings.TrimPrefix(rest, "data/")))
	}
	if version.Number == 0 {
		return cli.Show(c, written{path, version}, cli.Linef("Wrote %s.", cli.Printable(path)))
	}
	return cli.Show(c, written{path, version}, cli.Linef("%s is now at version %d.", cli.Printable(path), version.Number))
}

func kvPatch() *cobra.Command {
	var cas uint32
	var remove []string
	c := &cobra.Command{
		Use:   "patch PATH [VALUE]...",
		Short: "Update some fields of a secret",
		Long: `Update some fields of a secret. Other fields are kept. The result is a new
version.

` + cli.ValuesHelp,
		Example: `  conclave kv patch secret/app/db password        # prompts for the new password
  conclave kv patch secret/app/db password=@pass.txt
  conclave kv patch secret/app/db --remove old_password`,
		Args:              cli.Positional("PATH", "[VALUE]..."),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 1 && len(remove) == 0 {
				return cli.Usagef("no changes given; use key, key=@file, key=- or --remove key")
			}
			fields, err := readSecretFields(c, args[1:])
			if err != nil {
				return err
			}
			for _, key := range remove {
				fields.Set(key, nil)
			}
			var check []client.CheckAndSet
			if c.Flags().Changed("cas") {
				check = append(check, client.CheckAndSet(cas))
			}
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			if err := known(c, kv, args[0], path, remove); err != nil {
				return err
			}
			version, err := kv.Patch(c.Context(), path, fields, check...)
			return showVersion(c, args[0], version, err)
		},
	}
	c.Flags().Uint32Var(&cas, "cas", 0, "check-and-set: write only if this is the current `version`")
	c.Flags().StringSliceVar(&remove, "remove", nil, "remove this `key`")
	cli.Must(c.RegisterFlagCompletionFunc("remove", completeField))
	return c
}

// known finds keys that are misspelt: to remove what is not there would succeed and change nothing.
// Who may not read is not helped.
func known(c *cobra.Command, kv *client.KV, name, path string, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	s, err := kv.Get(c.Context(), path)
	if err != nil || !s.IsObject() {
		return nil
	}
	for _, key := range keys {
		if _, ok := s.Lookup(key); !ok {
			return noField(s, name, key)
		}
	}
	return nil
}

func noField(s *client.Secret, name, key string) error {
	if _, ok := s.References()[key]; ok {
		return fmt.Errorf("%s in %s is a reference, not a field; see `conclave env get --help` or `conclave env unset --help`", key, name)
	}
	return fmt.Errorf("%s has no field %q; run `conclave kv get %s` to see its fields", name, key, advice.Quote(name))
}

func kvGet() *cobra.Command {
	var version uint32
	var field, stage string
	var raw bool
	c := &cobra.Command{
		Use:   "get PATH",
		Short: "Read a secret",
		Example: `  conclave kv get secret/app/db
  PGPASSWORD=$(conclave kv get secret/app/db --field password) psql
  conclave kv get secret/app/keystore --raw > app.jks
  conclave kv get secret/app/db --version 3 -o json
  conclave kv get secret/app/db -o env`,
		Args:              cli.Positional("PATH"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			var s *client.Secret
			switch {
			case stage != "" && version != 0:
				return cli.Usagef("--version and --stage cannot be combined")
			case stage != "":
				s, err = kv.GetStage(c.Context(), path, client.Stage(stage))
			default:
				s, err = kv.GetVersion(c.Context(), path, version)
			}
			if err == nil && !slices.Contains(s.Fields(), field) {
				s, err = resolved(c, args[0], s)
			}
			switch {
			case errors.Is(err, client.ErrNotFound) && strings.HasPrefix(path, "data/"):
				return fmt.Errorf("%w; did you mean %s? Only policies and HTTP paths have data/ after the mount", err, strings.Replace(args[0], "data/", "", 1))
			case err != nil:
				return err
			case raw:
				return cli.WriteValue(c, s.Bytes())
			case field != "":
				value, ok := s.Lookup(field)
				if !ok {
					return noField(s, args[0], field)
				}
				return cli.WriteValue(c, []byte(value))
			case cli.Format(c) == "env":
				return showEnv(c, args[0], s)
			}
			return cli.Show(c, viewOf(args[0], s), secretText(args[0], s))
		},
	}
	c.Flags().Uint32Var(&version, "version", 0, "`version` to read (default: the latest)")
	c.Flags().StringVar(&stage, "stage", "", "rotation `stage` to read: current, pending or previous")
	c.Flags().StringVar(&field, "field", "", "print only the value of this `key`")
	cli.Must(c.RegisterFlagCompletionFunc("field", completeField))
	c.Flags().BoolVar(&raw, "raw", false, "print only the raw value, byte for byte")
	c.Flags().Bool("keep-case", false, "with -o env, print names only as written instead of in uppercase")
	return c
}

// resolved returns a secret with the values of its references. As in Vault's API, inherited
// variables fail the read, because writing them back would store copies.
func resolved(c *cobra.Command, name string, s *client.Secret) (*client.Secret, error) {
	if s.PreviewOf() != "" || len(s.Includes()) > 0 {
		return nil, fmt.Errorf("%s is a preview or includes a shared set, so it has only some of its variables; see `conclave env export --help`", cli.Printable(name))
	}
	references := s.References()
	if len(references) == 0 {
		return s, nil
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, err
	}
	values, err := cluster.Resolve(c.Context(), s)
	if err != nil {
		return nil, err
	}
	for variable := range references {
		references[variable] = values[variable]
	}
	return s.Resolved(references, nil)
}

// view is a secret as JSON: the fields of an object, or bytes in base64.
type view struct {
	Path string `json:"path"`
	client.Version
	Metadata client.Metadata `json:"metadata,omitzero"`
	Data     json.RawMessage `json:"data,omitempty"`
	Bytes    []byte          `json:"bytes,omitempty"`
	// StaleAge is there if the answer is stale.
	StaleAge float64 `json:"stale_age_seconds,omitempty"`
}

// isEnvelope reports whether the fields are those of a view.
func isEnvelope(f cli.Fields) bool {
	whole, err := json.Marshal(f)
	strict := json.NewDecoder(bytes.NewReader(whole))
	strict.DisallowUnknownFields()
	var v view
	return err == nil && strict.Decode(&v) == nil && v.Path != "" && f.Values["version"] != nil && (v.Number == 0 || !v.Created.IsZero()) && (bytes.HasPrefix(v.Data, []byte("{")) || v.Bytes != nil)
}

func versionOf(s *client.Secret) client.Version {
	return client.Version{Number: s.Version, CreatedBy: s.CreatedBy, Created: s.Created}
}

func viewOf(path string, s *client.Secret) view {
	v := view{Path: path, Version: versionOf(s), Metadata: s.Metadata, StaleAge: float64(s.Age.Milliseconds()) / 1000}
	if s.IsObject() {
		v.Data = s.Bytes()
	} else {
		v.Bytes = s.Bytes()
	}
	return v
}

func secretText(path string, s *client.Secret) fmt.Stringer {
	about := append(cli.Facts{{"Path", path}, {"Version", cli.FormatNonZero(s.Version)}, {"Created", cli.FormatTime(s.Created)}, {"Created by", s.CreatedBy}}, metadataFacts(s.Metadata)...)
	if !s.IsObject() {
		text := fmt.Sprintf("(%d bytes; --raw prints them)", len(s.Bytes()))
		if shown := string(s.Bytes()); len(shown) < 4096 && cli.Printable(strings.ReplaceAll(shown, "\n", "")) == strings.ReplaceAll(shown, "\n", "") {
			text = strings.TrimSuffix(shown, "\n")
		}
		return cli.Sections{about, cli.Line(text)}
	}
	fields, long := cli.NewTable("KEY", "VALUE"), cli.Sections{}
	for _, key := range s.Fields() {
		long = append(long, fields.AddValue(key, s.Field(key))...)
	}
	return append(cli.Sections{about, fields}, long...)
}

func kvList() *cobra.Command {
	var recursive bool
	c := &cobra.Command{
		Use:   "list PATH",
		Short: "List the secrets in a directory",
		Example: `  conclave kv list secret
  conclave kv list secret/app --recursive`,
		Args:              cli.Positional("PATH"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			kv, folder, err := folderAt(c, args[0])
			if err != nil {
				return err
			}
			if recursive {
				return showEntries(c, args[0], kv.ListAll(c.Context(), cli.TrimSlash(folder)))
			}
			return showEntries(c, args[0], kv.List(c.Context(), cli.TrimSlash(folder)))
		},
	}
	c.Flags().BoolVarP(&recursive, "recursive", "r", false, "include all subdirectories")
	return c
}

// entryView is a secret in a listing. Path is what other commands take, as in all answers of kv.
type entryView struct {
	Name    string `json:"name"`
	Path    string `json:"path"`
	Expired bool   `json:"expired,omitempty"`
	client.Entry
}

func showEntries(c *cobra.Command, folder string, entries iter.Seq2[client.Entry, error]) error {
	found := []entryView{}
	text := cli.NewTable("NAME", "VERSION", "CLASS", "OWNER", "ENVIRONMENT", "SENSITIVITY", "EXPIRES", "DESCRIPTION")
	for e, err := range entries {
		if err != nil {
			return err
		}
		m, version := e.Metadata, cli.FormatNonZero(e.Version)
		expired := !m.Expires.IsZero() && m.Expires.Before(time.Now())
		found = append(found, entryView{e.Name, strings.TrimPrefix(cli.TrimSlash(folder)+"/"+e.Name, "/"), expired, e})
		if e.Deleted {
			version += " (deleted)"
		} else if expired {
			version += " (expired)"
		}
		text.Add(listed(e.Name), version, string(m.Class), m.Owner, m.Environment, m.Sensitivity, cli.FormatTime(m.Expires), m.Description)
	}
	if len(found) == 0 {
		return cli.Show(c, found, cli.Line("No secrets found."))
	}
	return cli.Show(c, found, text)
}

func kvSearch() *cobra.Command {
	var query client.Query
	var class string
	var expires cli.Time
	c := &cobra.Command{
		Use:   "search PATH [TEXT]",
		Short: "Search secrets by path and labels",
		Example: `  conclave kv search secret postgres
  conclave kv search secret/app --class tls-cert --expires-before 30d
  conclave kv search secret --owner payments --env production -o json`,
		Args:              cli.Positional("PATH", "[TEXT]"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			kv, folder, err := folderAt(c, args[0])
			if err != nil {
				return err
			}
			query.Folder, query.Class = cli.TrimSlash(folder), client.Class(class)
			if len(args) > 1 {
				query.Contains = args[1]
			}
			if c.Flags().Changed("expires-before") {
				query.ExpiresBefore = cli.StdTime(expires)
			}
			return showEntries(c, args[0], kv.Search(c.Context(), query))
		},
	}
	registerClass(c, &class)
	c.Flags().StringVar(&query.Owner, "owner", "", "owner label, such as a team name")
	c.Flags().StringVar(&query.Environment, "env", "", "environment label, such as production")
	c.Flags().StringVar(&query.Sensitivity, "sensitivity", "", "sensitivity label, such as low or high")
	c.Flags().Var(&expires, "expires-before", "only secrets that expire before this date, or within a duration such as 30d")
	return c
}

// listed quotes a name that begins or ends with a space, which a table would hide.
func listed(name string) string {
	if bare := strings.TrimSuffix(name, "/"); bare != strings.TrimSpace(bare) {
		return "'" + name + "'"
	}
	return name
}
