package main

import (
	"bytes"
	"crypto"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

func operatorInit() *cobra.Command {
	var i initialisation
	c := &cobra.Command{
		Use:   "init",
		Short: "Initialize a new cluster on the local node",
		Long: `Initialize a new cluster on the local node. Start the node with "conclave
server" first.

The output is the only copy of the key shares. Give each share to a different
person. The threshold number of shares unseals the cluster; fewer reveal
nothing. The shares are printed to a terminal, written to files with --out, or
encrypted to their holders with --recipient.

You become the first operator. Your private key is generated locally and saved
with its certificate in your context.`,
		Example: `  conclave operator init --data-dir /var/lib/conclave
  conclave operator init --shares 7 --threshold 4
  conclave operator init --out /media/usb
  conclave operator init --out shares --recipient age1alice... --recipient age1bob... --shares 2 --threshold 2`,
		Args: positional(),
		RunE: func(c *cobra.Command, _ []string) error { return i.run(c) },
	}
	dataDir(c, &i.dataDir)
	i.flags(c, "the cluster")
	return withYes(c)
}

type initialisation struct {
	handout
	dataDir string
}

// handout is how new shares reach their holders.
type handout struct {
	out               string
	shares, threshold uint32
	recipients        []string
}

func (h *handout) flags(c *cobra.Command, what string) {
	h.countFlags(c, what)
	c.Flags().StringVar(&h.out, "out", "", "output `directory` for the key shares, one file each")
}

// countFlags say how many shares there are, and whose.
func (h *handout) countFlags(c *cobra.Command, what string) {
	c.Flags().Uint32Var(&h.shares, "shares", 5, "number of key shares to generate")
	c.Flags().Uint32Var(&h.threshold, "threshold", 3, "number of key shares required to unseal "+what)
	c.Flags().StringArrayVar(&h.recipients, "recipient", nil, "age recipient or SSH public key to encrypt a share to; repeat for each share")
}

func (h *handout) count(c *cobra.Command) error {
	if len(h.recipients) > 0 && !c.Flags().Changed("shares") {
		h.shares = uint32(len(h.recipients))
	}
	if h.threshold > h.shares {
		return usage("--shares (%d) must not be less than --threshold (%d)", h.shares, h.threshold)
	}
	return nil
}

func (h *handout) check(c *cobra.Command) error {
	if err := h.count(c); err != nil {
		return err
	}
	if h.out == "" && len(h.recipients) == 0 && !term.IsTerminal(int(os.Stdout.Fd())) {
		return usage("key shares are not written to a pipe or log in plaintext; use --out DIR or --recipient")
	}
	return nil
}

func (i *initialisation) run(c *cobra.Command) error {
	if err := i.check(c); err != nil {
		return err
	}
	if err := i.replaceContext(c); err != nil {
		return err
	}
	setup, err := dialSetup(c, i.dataDir)
	if err != nil {
		return err
	}
	defer setup.Close()
	key, err := ca.NewKey()
	if err != nil {
		return err
	}
	request, err := ca.Request(key)
	if err != nil {
		return err
	}
	files, err := i.prepare("root-token")
	if err != nil {
		return err
	}
	keepRunning()
	busy.start("initializing the cluster")
	node := conclavev1.NewSetupClient(setup)
	r, err := node.Init(c.Context(), &conclavev1.InitRequest{
		Shares: i.shares, Threshold: i.threshold, Recipients: i.recipients, CertificateRequest: request,
	})
	if err != nil {
		return errors.Join(client.FromStatus(err), files.discard())
	}
	return i.keep(c, node, r, files, key)
}

// keep puts what a new cluster is opened with where it is asked for, and only then makes the
// cluster last.
func (i *initialisation) keep(c *cobra.Command, node conclavev1.SetupClient, r *conclavev1.InitResponse, files newFiles, key crypto.Signer) error {
	if err := files.write(append(r.GetShares(), []byte(r.GetRootToken()))...); err != nil {
		return forgotten(errors.Join(err, files.discard()))
	}
	putBack := keepContext(contextName(c))
	context, failed := i.writeContext(c, r, key)
	if len(files) == 0 { // then they are shown
		if failed != nil && !term.IsTerminal(int(os.Stdout.Fd())) { // which alone gets the root token
			return forgotten(fmt.Errorf("your context could not be saved, so the cluster would have no operator: %w", failed))
		}
		if err := errors.Join(i.show(c, r, files, context), flushed()); err != nil {
			return forgotten(errors.Join(err, putBack()))
		}
	}
	if failed != nil {
		failed = fmt.Errorf("the cluster is initialized, but your context could not be saved (%w); log in with the root token", failed)
	}
	if _, err := node.ConfirmInit(c.Context(), &conclavev1.ConfirmInitRequest{ClusterId: r.GetClusterId()}); err != nil {
		return fmt.Errorf("the node may have discarded the initialization, which invalidates these shares; check with `conclave status`: %w", client.FromStatus(err))
	}
	if len(files) > 0 {
		return errors.Join(i.show(c, r, files, context), failed)
	}
	return failed
}

// forgotten is the error of a cluster that is not confirmed.
func forgotten(err error) error {
	return fmt.Errorf("%w\nThe node discards the initialization and exits within a minute. Restart it and run this command again", err)
}

// writeContext makes the caller an operator of the new cluster, and gives the holders of shares
// what they need to open it from elsewhere.
func (i *initialisation) writeContext(c *cobra.Command, r *conclavev1.InitResponse, key crypto.Signer) (name string, err error) {
	text, err := ca.EncodeKey(key)
	if err != nil {
		return "", err
	}
	authority := ca.EncodeCertificates(r.GetCa())
	name, err = client.WriteContext(contextName(c), client.Config{
		Addresses: []string{r.GetApiAddress()}, Cluster: r.GetClusterId(), CA: authority,
		Certificate: ca.EncodeCertificates(r.GetCertificate()), Key: text.Expose(),
	})
	if err != nil {
		name = ""
	}
	if i.out != "" {
		err = errors.Join(err, os.WriteFile(filepath.Join(i.out, "ca.crt"), authority, 0o600))
	}
	return name, err
}

// keepContext returns how to make a context what it is now, if the cluster that takes its place is
// not made.
func keepContext(name string) (putBack func() error) {
	old, err := client.ReadContext(name)
	return func() error {
		if err != nil {
			return client.RemoveContext(name)
		}
		_, err := client.WriteContext(name, old)
		return err
	}
}

// replaceContext asks before the way to another cluster is forgotten.
func (i *initialisation) replaceContext(c *cobra.Command) error {
	name := contextName(c)
	old, err := client.ReadContext(name)
	switch {
	case errors.Is(err, client.ErrNotFound):
		return nil
	case err != nil:
		return err
	}
	file, err := client.ContextFile(name)
	if err != nil {
		return err
	}
	return confirm(c, "This replaces the context %s, which points to %v. Use --context NAME to keep both.", file, old)
}

// prepare makes a file for each share, and then those with other names.
func (h *handout) prepare(others ...string) (files newFiles, err error) {
	if h.out == "" {
		return nil, nil
	}
	if err := os.MkdirAll(h.out, 0o700); err != nil {
		return nil, err
	}
	suffix := ""
	if len(h.recipients) > 0 {
		suffix = ".age"
	}
	var names []string
	for n := range h.shares {
		names = append(names, fmt.Sprintf("share-%d%s", n+1, suffix))
	}
	for _, name := range append(names, others...) {
		f, err := os.OpenFile(filepath.Join(h.out, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err := files.add(f, err); err != nil {
			return nil, err
		}
	}
	return files, nil
}

type initView struct {
	Cluster   string   `json:"cluster"`
	Threshold uint32   `json:"threshold"`
	Shares    []string `json:"shares,omitempty"`
	RootToken string   `json:"root_token,omitempty"`
	Files     []string `json:"files,omitempty"`
	Context   string   `json:"context,omitempty"`
}

func (i *initialisation) show(c *cobra.Command, r *conclavev1.InitResponse, files newFiles, context string) error {
	v := initView{Cluster: r.GetClusterId(), Threshold: i.threshold, Context: context}
	text := sections{linef("Initialized the cluster %s. Any %d of its %d key shares unseal it.", v.Cluster, i.threshold, i.shares)}
	for _, f := range files {
		v.Files = append(v.Files, f.Name())
	}
	if len(files) > 0 {
		text = append(text, linef("Wrote the key shares, the initial root token and ca.crt to %s.\nAfter unsealing, give each share and ca.crt to a different person, and delete the share files.", i.out))
	} else {
		text = append(text, i.shown(r, &v)...)
	}
	if context != "" {
		text = append(text, linef("Saved your operator certificate to the context %s.", context))
	}
	return show(c, v, append(text, linef("Next, unseal the cluster:  %s", hint(c, "operator unseal"))))
}

// shown are the shares themselves, for a terminal or encrypted. The root token is never encrypted,
// so only a terminal gets it; an operator's certificate can do the same.
func (i *initialisation) shown(r *conclavev1.InitResponse, v *initView) sections {
	text := sections{line("The shares are shown only once. Give each share to a different person.")}
	for n, share := range r.GetShares() {
		v.Shares = append(v.Shares, string(share))
		text = append(text, linef("Share %d:\n%s", n+1, bytes.TrimSpace(share)))
	}
	if term.IsTerminal(int(os.Stdout.Fd())) {
		v.RootToken = r.GetRootToken()
		text = append(text, linef("Initial root token (revoke it once every operator can log in):\n%s", v.RootToken))
	}
	return text
}
