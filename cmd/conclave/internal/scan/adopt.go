package scan

import (
	"bytes"
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/scan"
)

// valueFields name the field in which each class keeps its secret.
var valueFields = map[string]string{
	"password": "password", "api-key": "api_key", "token": "token", "tls-cert": "private_key", "ssh-key": "private_key",
	"db-credential": "password", "encryption-key": "key", "oauth-client": "client_secret",
}

// simplerClasses apply when a class needs more fields than the secret, and the user gave none.
var simplerClasses = map[string]string{"db-credential": "password", "oauth-client": "api-key"}

type adoption struct {
	owner, class, environment string
	within                    cli.Duration
}

func adoptCommand() *cobra.Command {
	a := adoption{within: cli.Duration(30 * 24 * time.Hour)}
	c := &cobra.Command{
		Use: "adopt FILE[:LINE[:COLUMN]] PATH [KEY=VALUE...]", Short: "Store a plaintext secret that a scan found",
		Long: `Store a plaintext secret that a scan found as a new KV secret, with a class and
an owner. The file is not changed. The value has been exposed, so the secret
expires after --rotate-within and appears in the rotation report, until it has a
new value. The generate rotator never replaces it. A value that cannot be
decoded exactly is rejected. To convert whole files, use "conclave adopt".

If the file has several secrets, add the line. Further fields are written as for
"conclave kv put". The class db-credential needs host and username, oauth-client
needs client_id, and tls-cert needs certificate.`,
		Example: `  conclave scan adopt .env:3 secret/shop/stripe --owner payments
  conclave scan adopt .pgpass secret/shop/db host=db.internal username=shop --owner payments`,
		Args: cli.Positional("FILE", "PATH", "[KEY=VALUE]..."),
		RunE: a.run,
	}
	c.Flags().StringVar(&a.owner, "owner", "", "the `owner` of the secret")
	c.Flags().StringVar(&a.class, "class", "", "the `class` of the secret, instead of the detected one")
	c.Flags().StringVar(&a.environment, "env", "", "the `environment` of the secret, such as prod")
	c.Flags().Var(&a.within, "rotate-within", "the time until the secret is due for rotation")
	c.Flags().String("mount", "", "the `path` of the mount, if it has several segments; PATH is then relative to it")
	cli.Must(c.MarkFlagRequired("owner"))
	return c
}

func (a *adoption) run(c *cobra.Command, args []string) error {
	mount, path := cli.SplitPath(c, args[1])
	switch {
	case mount == "" || path == "":
		return cli.Usagef("invalid path %q: use MOUNT/PATH, such as secret/app/db", args[1])
	case a.class != "" && valueFields[a.class] == "":
		return cli.Usagef("--class must be one of %s", strings.Join(slices.Sorted(maps.Keys(valueFields)), ", "))
	case a.owner == "":
		return cli.Usagef("--owner is empty")
	}
	fields := cli.Fields{Values: map[string]any{}}
	var err error
	if len(args) > 2 {
		if fields, err = cli.ReadFields(c, args[2:]); err != nil {
			return err
		}
	}
	file, f, err := findOne(c, args[0])
	if err != nil {
		return err
	}
	secret, err := exactValue(file, f)
	if err != nil {
		return err
	}
	class := f.Class
	if len(args) == 2 {
		class = cmp.Or(simplerClasses[class], class)
	}
	class = cmp.Or(a.class, class)
	field, value := "", client.Bytes(secret) // such as a PKCS #12 file
	if utf8.Valid(secret) {
		field = valueFields[class]
		fields.Set(field, string(secret))
		value = client.Object(fields)
	} else if len(args) > 2 {
		return cli.Usagef("the secret is binary, so it cannot have further fields")
	}

	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	due := time.Now().Add(time.Duration(a.within)).Truncate(time.Second)
	options := []client.PutOption{client.CheckAndSet(0), client.SetClass(client.Class(class)), client.SetOwner(a.owner), client.SetExpires(due)}
	options = append(options, client.SetCustom(map[string]string{
		exposure.IssuedBy: exposure.Elsewhere, exposure.Exposed: time.Now().UTC().Format(time.RFC3339), exposure.ReplaceBy: due.UTC().Format(time.RFC3339),
	}))
	if a.environment != "" {
		options = append(options, client.SetEnvironment(a.environment))
	}
	name := mount + "/" + path
	switch _, err := cluster.KV(mount).Put(c.Context(), path, value, options...); {
	case errors.Is(err, client.ErrCheckAndSet):
		return fmt.Errorf("%s already exists; choose another path", cli.Printable(name))
	case slices.Contains(client.MissingLabels(err), "environment"):
		return fmt.Errorf("%w; specify it with --env", err)
	case errors.Is(err, client.ErrInvalid):
		return fmt.Errorf("cannot store the secret with the class %s: %w; add the missing fields, or choose another --class", class, err)
	case err != nil:
		return err
	}
	view := map[string]any{"path": name, "field": field, "class": class, "owner": a.owner, "expires": due.UTC()}
	return cli.Show(c, view, cli.Sections{
		cli.Linef("Stored the %s as %s, with the owner %s. It is due for rotation by %s.", class, cli.Printable(name), cli.Printable(a.owner), cli.FormatTime(due)),
		deliveryAdvice(c, name, field),
	})
}

func deliveryAdvice(c *cobra.Command, path, field string) cli.Line {
	path = cli.Printable(path)
	deliver := "run --map NAME=" + path + "#" + field
	if field == "" || field == "private_key" {
		deliver = "run --path " + path + " --files /dev/shm/app"
	}
	return cli.Linef(`The file is unchanged. Deliver the secret from Conclave instead:
  %s -- COMMAND
For a long-running program, add --group NAME, so that a change restarts it.
The value stays exposed until you replace it at its issuer. Then store the new
value, and close the leak with "conclave findings close".
To convert whole files and rotate database passwords, use "conclave adopt".`, cli.CommandLine(c, deliver))
}

// exactValue returns what the file's program reads. A detector can cut a value, or keep its
// escapes.
func exactValue(file string, f *scan.Finding) ([]byte, error) {
	data, err := textfile.Unlimited.ReadFile(file)
	if err != nil {
		return nil, err
	}
	found := f.Value.Expose()
	if block, _ := pem.Decode(found); block != nil && bytes.Contains(data, found) || bytes.Equal(bytes.TrimSpace(data), bytes.TrimSpace(found)) {
		return found, nil
	}
	if decoded, err := codec.Decode(file, data); err == nil {
		if field, ok := decoded.At(f.Line, string(found)); ok && field.Exact && !isWordOf(field.Value, string(found)) {
			return []byte(field.Value), nil
		}
	}
	return nil, fmt.Errorf("cannot decode the value in %s exactly, so nothing was stored; adopt the whole file with 'conclave adopt', or enter the value with 'conclave kv put --custom issued_by=elsewhere'", cli.Printable(file))
}

// isWordOf reports an ambiguity: the value may be a passphrase, or a text such as "Bearer TOKEN".
func isWordOf(value, found string) bool {
	return strings.Contains(value, found) && len(strings.Fields(value)) > len(strings.Fields(found))
}

// findOne scans a file and returns the one secret at FILE[:LINE[:COLUMN]].
func findOne(c *cobra.Command, place string) (string, *scan.Finding, error) {
	file, numbers := place, []int{}
	for len(numbers) < 2 {
		i := strings.LastIndexByte(file, ':')
		n, err := strconv.Atoi(file[i+1:])
		if _, missing := os.Stat(file); i < 0 || err != nil || missing == nil {
			break
		}
		file, numbers = file[:i], append([]int{n}, numbers...)
	}
	if info, err := os.Stat(file); err != nil || info.IsDir() {
		return "", nil, cmp.Or(err, cli.Usagef("%s is a directory; specify the file that has the secret", cli.Printable(file)))
	}
	o := scan.Options{}
	if config := existing(rootOf(file), configFiles...); config != nil {
		var err error
		if o.Config, err = scan.LoadConfig(config[0]); err != nil {
			return "", nil, err
		}
	}
	scanner, err := scan.New(o)
	if err != nil {
		return "", nil, err
	}
	result, err := scanner.Host(c.Context(), file)
	if err != nil {
		return "", nil, err
	}
	var found []*scan.Finding
	var places []string
	for i := range result.Findings {
		f := &result.Findings[i]
		isSame := func(other *scan.Finding) bool { return bytes.Equal(other.Value.Expose(), f.Value.Expose()) }
		if slices.Equal(numbers, []int{f.Line, f.Column}[:len(numbers)]) && len(f.Value.Expose()) > 0 && !slices.ContainsFunc(found, isSame) {
			found, places = append(found, f), append(places, fmt.Sprintf("  %s:%d:%d  %s", cli.Printable(file), f.Line, f.Column, f.Rule))
		}
	}
	switch {
	case len(found) == 1:
		return file, found[0], nil
	case len(found) > 1:
		return "", nil, cli.Usagef("there are several secrets; specify one of them:\n%s", strings.Join(places, "\n"))
	case !result.Complete():
		return "", nil, fmt.Errorf("cannot read %s: %s", cli.Printable(file), result.Gaps[0].Reason)
	}
	return "", nil, fmt.Errorf("the scan found no secret at %s; store it with 'conclave kv put --custom issued_by=elsewhere' instead", cli.Printable(place))
}
