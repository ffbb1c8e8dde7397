package kubernetes

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/kubernetes/injector"
)

func injectorCommand() *cobra.Command {
	var s service
	var o injector.Options
	var tlsDir string
	c := &cobra.Command{
		Use:   "injector",
		Short: "Run the webhook that adds the agent to pods",
		Long: `Run the admission webhook that adds the agent to annotated pods.

The webhook understands Conclave's annotations and those of Vault's injector.
It reads no secrets. The Helm chart runs it with injector.enabled=true.`,
		Example: `  conclave kubernetes injector --addr conclave.conclave.svc:8210 \
    --ca-configmap conclave-ca --image registry.example/conclave --tls /tls`,
		Args: cli.Positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			if o.Image == "" || tlsDir == "" {
				return cli.Usagef("--image and --tls are required")
			}
			if err := s.prepare(c); err != nil {
				return err
			}
			config, err := injector.TLSConfig(tlsDir)
			if err != nil {
				return err
			}
			o.Addresses, o.CA, o.Log = s.addresses, s.ca.PEM, s.log
			return s.run(c.Context(), &http.Server{Handler: injector.Handler(&o), TLSConfig: config})
		},
	}
	s.addFlags(c, ":8443")
	c.Flags().StringVar(&o.Image, "image", "", "Conclave's container `image`, for the injected containers")
	c.Flags().StringVar(&o.PullPolicy, "image-pull-policy", "", "pull `policy` of that image: Always, IfNotPresent or Never")
	c.Flags().StringVar(&tlsDir, "tls", "", "`directory` with the webhook's tls.crt and tls.key")
	return c
}

func copyCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "copy-binary DIRECTORY",
		Short: "Copy this program into a volume",
		Long: `Copy this program to DIRECTORY/conclave.

The injector adds this command as an init container, so that containers of
other images can run Conclave. Conclave's image has no cp.`,
		Example: "  conclave kubernetes copy-binary /run/conclave-injected/bin",
		Args:    cli.Positional("DIRECTORY"),
		RunE:    func(_ *cobra.Command, args []string) error { return copyBinary(args[0]) },
	}
}

// copyBinary replaces the copy in one step, because an init container can run again.
func copyBinary(dir string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	from, err := os.Open(self)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.CreateTemp(dir, ".conclave-")
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	if err = errors.Join(err, to.Chmod(0o555), to.Close()); err == nil {
		err = os.Rename(to.Name(), filepath.Join(dir, "conclave"))
	}
	if err != nil {
		return errors.Join(err, os.Remove(to.Name()))
	}
	return nil
}
