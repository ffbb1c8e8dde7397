package transit

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/transitfile"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/collector"
)

const (
	extension = ".age"
	// maxValue is what one request takes.
	maxValue = 3 << 20
)

// bindings are the flags that tie a ciphertext to something.
type bindings struct{ context, associated string }

func (b *bindings) add(c *cobra.Command) *cobra.Command {
	c.Flags().StringVar(&b.context, "key-context", "", "context of a derived key")
	c.Flags().StringVar(&b.associated, "associated-data", "", "`text` that is authenticated but not encrypted")
	return c
}

func (b *bindings) options() []client.TransitOption {
	return []client.TransitOption{client.WithKeyContext([]byte(b.context)), client.WithAssociatedData([]byte(b.associated))}
}

// output is the flags for the file that a command writes.
type output struct {
	path  string
	force bool
}

func (o *output) add(c *cobra.Command, usual string) *cobra.Command {
	c.Flags().StringVar(&o.path, "out", "", "output `file`, or - for standard output (default: "+usual+")")
	c.Flags().BoolVar(&o.force, "force", false, "replace an existing output file")
	return c
}

var errOutNeedsFile = cli.Usagef("--out applies to a FILE; use - for a stream on standard input")

func encryptCommand() *cobra.Command {
	var b bindings
	var out output
	return b.add(out.add(onKey(&cobra.Command{
		Use: "encrypt KEY [FILE]", Short: "Encrypt a value, or a file of any size", Args: cobra.RangeArgs(1, 2),
		Long: `Encrypt a value, or a file of any size.

Without FILE, the command sends standard input to the cluster, up to 3 MiB, and
prints a ciphertext that every Vault client can decrypt.

With FILE, it encrypts locally in the age format, and sends only the file key.
FILE can be - for standard input.`,
		Example: "  conclave transit encrypt orders < card.txt\n  conclave transit encrypt orders dump.sql",
	}, func(t *target, args []string) error {
		if err := t.checkKey(b.context); err != nil {
			return err
		}
		if len(args) == 1 {
			return t.convert(args[0], args[0]+extension, out, "Encrypted", func(dst io.Writer, src io.Reader) error {
				w, err := transitfile.Encrypt(t.Context(), t.key(), dst, b.options()...)
				if err != nil {
					return err
				}
				if _, err := io.Copy(w, src); err != nil {
					return err
				}
				return w.Close()
			})
		}
		if out.path != "" {
			return errOutNeedsFile
		}
		plaintext, err := t.readValue(maxValue)
		if err != nil {
			return err
		}
		ciphertext, err := t.key().Encrypt(t.Context(), plaintext, b.options()...)
		if err != nil {
			return err
		}
		return cli.Show(t.Command, map[string]string{"ciphertext": ciphertext}, cli.Line(ciphertext))
	}), "FILE"+extension))
}

// checkKey catches two mistakes that the API accepts, as Vault's does: a mistyped name creates a
// key, and a key that is not derived ignores the context. It asks for the capabilities first, so
// that a caller who may only encrypt leaves no denial in the audit log.
func (t *target) checkKey(context string) error {
	var may struct{ Capabilities []string }
	err := cli.Request(t.Context(), t.cluster, "write", "sys/capabilities-self", map[string]any{"paths": []string{t.key().Path()}}, &may)
	if err == nil && !slices.Contains(may.Capabilities, "read") && !slices.Contains(may.Capabilities, "root") {
		return nil
	}
	var k key
	if err == nil {
		_, err = t.call("read", "", nil, &k)
	}
	switch {
	case errors.Is(err, client.ErrDenied):
		return nil
	case errors.Is(err, client.ErrKeyNotFound):
		return fmt.Errorf("the key %s does not exist; see 'conclave transit list' and 'conclave transit create'", t.shown())
	case err == nil && context != "" && !k.Derived:
		return fmt.Errorf("the key %s is not derived, so --key-context would have no effect; use --associated-data", t.shown())
	}
	return err
}

// holdsValue reports whether a regular file starts like the ciphertext of a value.
func holdsValue(file string) bool {
	if info, err := os.Stat(file); file == "-" || err != nil || !info.Mode().IsRegular() {
		return false
	}
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	start, _ := io.ReadAll(io.LimitReader(f, 16))
	return strings.Contains(string(start), "vault:v")
}

func decryptCommand() *cobra.Command {
	var b bindings
	var out output
	return b.add(out.add(onKey(&cobra.Command{
		Use: "decrypt KEY [FILE]", Short: "Decrypt a value or a file", Args: cobra.RangeArgs(1, 2),
		Long: `Decrypt a value or a file.

Without FILE, the command reads a ciphertext from standard input and prints its
plaintext.

With FILE, the output file appears only if the whole file is authentic. Standard
output gets the data as it is verified, so check the exit code.`,
		Example: "  conclave transit decrypt orders < card.enc\n  conclave transit decrypt orders dump.sql.age",
	}, func(t *target, args []string) error {
		if len(args) == 1 && holdsValue(args[0]) {
			return cli.Usagef("the file has an encrypted value; pass it on standard input, with < %s", cli.Printable(args[0]))
		}
		if len(args) == 1 {
			return t.convert(args[0], strings.TrimSuffix(args[0], extension), out, "Decrypted", func(dst io.Writer, src io.Reader) error {
				r, err := transitfile.Decrypt(t.Context(), t.key(), src, b.options()...)
				if err == nil {
					_, err = io.Copy(dst, r)
				}
				return err
			})
		}
		if out.path != "" {
			return errOutNeedsFile
		}
		ciphertext, err := t.readCiphertext()
		if err != nil {
			return err
		}
		plaintext, err := t.key().Decrypt(t.Context(), ciphertext, b.options()...)
		if err != nil {
			return err
		}
		if cli.Format(t.Command) != "table" {
			return cli.Show(t.Command, map[string][]byte{"plaintext": append([]byte{}, plaintext...)}, nil)
		}
		return cli.WriteValue(t.Command, plaintext)
	}), "FILE without "+extension))
}

func rewrapCommand() *cobra.Command {
	var b bindings
	return b.add(onKey(&cobra.Command{
		Use: "rewrap KEY", Short: "Re-encrypt a ciphertext with the latest version", Args: cli.Positional("KEY"),
		Example: "  conclave transit rewrap orders < card.enc",
	}, func(t *target, _ []string) error {
		ciphertext, err := t.readCiphertext()
		if err == nil {
			ciphertext, err = t.key().Rewrap(t.Context(), ciphertext, b.options()...)
		}
		if err != nil {
			return err
		}
		return cli.Show(t.Command, map[string]string{"ciphertext": ciphertext}, cli.Line(ciphertext))
	}))
}

// readValue reads standard input unaltered, and prompts on a terminal.
func (t *target) readValue(limit int64) ([]byte, error) {
	if cli.Interactive() {
		return cli.ReadValue(t.Command, "Value")
	}
	value, err := io.ReadAll(io.LimitReader(t.InOrStdin(), limit+1))
	if int64(len(value)) > limit {
		return nil, errors.New("the input is too large for one request; pass it as FILE, or as - for standard input")
	}
	return value, err
}

func (t *target) readCiphertext() (string, error) {
	value, err := t.readValue(maxValue * 3 / 2)
	if strings.HasPrefix(string(value), "age-encryption.org/") {
		return "", errors.New("the input is an encrypted file; pass it to 'conclave transit decrypt' as FILE, or as - for standard input")
	}
	return strings.TrimSpace(strings.TrimPrefix(string(value), "\ufeff")), err
}

// open returns a file, or standard input for "-".
func (t *target) open(file string) (io.ReadCloser, error) {
	if file == "-" {
		return io.NopCloser(t.InOrStdin()), nil
	}
	return os.Open(file)
}

// convert streams a file into another, which appears only when it is complete.
func (t *target) convert(from, usual string, out output, done string, stream func(dst io.Writer, src io.Reader) error) error {
	to := out.path
	switch {
	case to == "" && from == "-":
		to = "-"
	case to == "" && usual == from:
		return cli.Usagef("the file name does not end in %s; specify the output with --out", extension)
	case to == "":
		to = usual
	}
	src, err := t.open(from)
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }()
	defer collector.SetPercent(collector.SetPercent(10)) // or a long stream's garbage doubles the heap
	if to == "-" {
		return stream(t.OutOrStdout(), src)
	}
	if _, err := os.Lstat(to); err == nil && !out.force {
		return fmt.Errorf("%s already exists; use --force to replace it", to)
	}
	files, err := cli.ReplacementFiles(to)
	if err != nil {
		return err
	}
	f := files[0]
	cli.OnInterrupt = func() { _ = files.Discard() }
	cli.Spinner.Start("Writing " + to)
	if _, err = f.Seek(0, io.SeekStart); err == nil { // it has reserved space
		err = f.Truncate(0)
	}
	if err == nil {
		err = stream(f, src)
	}
	if err == nil {
		err = errors.Join(f.Sync(), f.Close())
	}
	if cli.Spinner.Stop(); err != nil {
		return errors.Join(fmt.Errorf("%s: %w; no output was written", from, err), files.Discard())
	}
	if err := files.Rename(); err != nil {
		return err
	}
	return cli.Show(t.Command, map[string]string{"file": to}, cli.Linef("%s %s to %s.", done, cli.Printable(from), cli.Printable(to)))
}
