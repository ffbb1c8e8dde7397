package evidence

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// signOffSuffix turns the name of a pack into that of its sign-off.
const signOffSuffix = ".sign-off"

func readFile(name string) ([]byte, error) {
	return textfile.Limit(evidencepack.MaxSize).ReadFile(name)
}

func verifyCommand() *cobra.Command {
	var keyFile string
	c := &cobra.Command{
		Use: "verify PACK --key FILE", Short: "Verify a pack and its sign-off offline", Args: cli.Positional("PACK"),
		Long: `Verify that a cluster signed a pack and that nothing in it has changed. PACK is
the ZIP file, or the directory that it was extracted to. If PACK.sign-off exists,
the command verifies it too. No connection to the cluster is needed.

Get the key file from the cluster, not from the person who sent the pack. The
command exits with code 2 if the verification fails.`,
		Example: `  conclave audit key > audit.pub
  conclave evidence verify q1.zip --key audit.pub`,
		RunE: func(c *cobra.Command, args []string) error {
			text, err := cli.ReadAll(c, keyFile)
			if err != nil {
				return err
			}
			keys, err := evidencepack.ReadKeys(textfile.Lines(text))
			if err != nil {
				return fmt.Errorf("%s: %w", keyFile, err)
			}
			v, err := verify(keys, filepath.Clean(args[0]))
			if err != nil {
				return err
			}
			if !v.KeyRetired.IsZero() {
				cli.Warn(c, "the signing key was retired at "+cli.FormatTime(v.KeyRetired)+
					"; a snapshot and key shares from before then could forge this pack, so compare its hash with 'conclave evidence list -o json'")
			}
			return cli.Show(c, v, describe(v))
		},
	}
	c.Flags().StringVar(&keyFile, "key", "", "`file` with the cluster's public keys, from 'conclave audit key'")
	cli.Must(c.MarkFlagRequired("key"))
	return c
}

func verify(keys evidencepack.Keys, name string) (*evidencepack.Verified, error) {
	v, err := verifyPack(keys, name)
	if err != nil {
		return nil, err
	}
	signOff, err := readFile(name + signOffSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return v, nil
	}
	if err := cmp.Or(err, v.AddSignOff(keys, signOff)); err != nil {
		return nil, fmt.Errorf("%s: %w", name+signOffSuffix, err)
	}
	return v, nil
}

func verifyPack(keys evidencepack.Keys, name string) (*evidencepack.Verified, error) {
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		return keys.VerifyFiles(os.DirFS(name))
	}
	archive, err := readFile(name)
	if err != nil {
		return nil, err
	}
	return keys.VerifyArchive(archive)
}

func describe(v *evidencepack.Verified) cli.Sections {
	signedOff, comment := "no sign-off file", ""
	if s := v.SignOff; s != nil {
		signedOff, comment = "by "+s.By+" at "+cli.FormatTime(s.Time), s.Comment
	}
	facts := cli.Facts{
		{"Pack", v.ID},
		{"Framework", v.Title + " (" + v.Framework + ")"},
		{"Cluster", v.Cluster},
		{"Period", cli.FormatTime(v.Since) + " to " + cli.FormatTime(v.Created)},
		{"Author", v.Author},
		{"Signed off", signedOff},
		{"Comment", comment},
	}
	return cli.Sections{facts, resultsTable(v.Items), cli.Linef("The signature is valid, and all %d files are intact.", len(v.Files))}
}
