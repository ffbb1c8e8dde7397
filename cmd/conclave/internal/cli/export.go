package cli

import (
	"fmt"
	"io/fs"
	"os"
	"runtime"

	"github.com/spf13/cobra"
)

// PrintExport prints plaintext secrets. If standard output is a file, it first removes the
// permissions of others. The group keeps its own, because a service often reads the file that way.
func PrintExport(c *cobra.Command, text string) error {
	if err := closeToOthers(os.Stdout); err != nil {
		return fmt.Errorf("all users can access the output file, and its mode cannot be changed; redirect to a file that you own: %w", err)
	}
	_, err := fmt.Fprint(c.OutOrStdout(), text)
	return err
}

func closeToOthers(f *os.File) error {
	const others fs.FileMode = 0o007
	if runtime.GOOS == "windows" { // its files have no mode
		return nil
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Mode()&others == 0 {
		return err
	}
	return f.Chmod(info.Mode() &^ others)
}
