package access

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// acceptance is the state of "conclave login" with an invitation.
type acceptance struct {
	c          *cobra.Command
	invitation *conclavev1.EnrollmentInvitation
	request    conclavev1.AcceptInvitationRequest
	// config has no identity.
	config  client.Config
	cluster *client.Client
	// An operator's key waits in keyFile until it is in operatorContext with its certificate.
	operatorContext, keyFile string
	key                      client.PEM
}

func acceptInvitation(c *cobra.Command, name, text string) error {
	in, err := enrolltoken.ParseInvitation(text)
	if err != nil {
		return cli.Usagef("%v", err)
	}
	authority, err := x509.ParseCertificate(in.Ca)
	if err != nil {
		return cli.Usagef("the invitation contains no CA certificate; ask for a new one")
	}
	a := &acceptance{c: c, invitation: in, operatorContext: cli.OperatorContextOf(name)}
	a.config = client.Config{Addresses: in.Addresses, CA: ca.EncodeCertificates(in.Ca), Cluster: ca.ClusterOf(authority), Namespace: in.Namespace}
	a.request.Token = text
	// As with a context, only the addresses change. CONCLAVE_CACERT may describe another cluster.
	if list := strings.Fields(strings.ReplaceAll(os.Getenv("CONCLAVE_ADDR"), ",", " ")); len(list) > 0 && os.Getenv("CONCLAVE_CACERT") == "" {
		a.config.Addresses = list
	}
	a.request.Host, _ = os.Hostname() // only for display
	c.PrintErrln(cli.Printable(fmt.Sprintf("Joining %s as %s.", strings.Join(a.config.Addresses, ", "), in.Username)))
	if err := a.confirmReplacement(name, ""); err != nil {
		return err
	}
	cli.ApplyTimeout(c, &a.config)
	if a.cluster, err = client.New(a.config); err != nil {
		return err
	}
	defer func() { _ = a.cluster.Close() }() // a failover replaces it
	out, err := a.accept()
	if err != nil {
		return err
	}
	return a.logIn(name, out)
}

// confirmReplacement asks unless the context is new, or of this cluster and without another's key.
// It compares CAs, because a forged invitation can claim any cluster ID.
func (a *acceptance) confirmReplacement(name, holder string) error {
	file, err := client.ContextFile(name)
	if err != nil {
		return err
	}
	old, err := client.ReadContext(name)
	trusted, _ := ca.ParseCertificates(old.CA)
	switch {
	case errors.Is(err, client.ErrNotFound):
	case !slices.ContainsFunc(trusted, func(c *x509.Certificate) bool { return bytes.Equal(c.Raw, a.invitation.Ca) }):
		return cli.Confirm(a.c, "The invitation is not from the CA that %s trusts, and replaces that context. Verify its sender, and use --context NAME to keep both.", file)
	case holderOf(old) != "" && (holderOf(old) != holder || old.Enrollment == ""):
		return cli.Confirm(a.c, "This replaces the key of %s in %s. Use --context NAME to keep both.", holderOf(old), file)
	}
	return nil
}

func (a *acceptance) send() (*conclavev1.AcceptInvitationResponse, error) {
	cli.Spinner.Start("waiting for the cluster")
	defer cli.Spinner.Stop()
	out := new(conclavev1.AcceptInvitationResponse)
	return out, cli.Request(a.c.Context(), a.cluster, "write", "sys/enrollment/accept", &a.request, out)
}

// accept sets the password and second factor, unless the invitation was used before.
func (a *acceptance) accept() (*conclavev1.AcceptInvitationResponse, error) {
	out, err := a.send()
	if errors.Is(err, client.ErrNotPrimary) && a.followFailover() {
		out, err = a.send()
	}
	if err == nil && a.invitation.Operator {
		if err = a.prepareKey(); err == nil && out.AlreadyAccepted != nil {
			out, err = a.send()
		}
	}
	if err != nil {
		return nil, err
	}
	if out.AlreadyAccepted != nil {
		cli.Warn(a.c, "this invitation was already used at "+cli.FormatTime(out.AlreadyAccepted.AsTime())+"; if that was not you, tell an operator immediately")
		return out, nil
	}
	if out, err = a.sendAnswer(&a.request.Password, a.askNewPassword); err != nil {
		return nil, err
	}
	factor := out.GetTotp()
	showKey(a.c, factor)
	if out, err = a.sendAnswer(&a.request.Passcode, func() ([]byte, error) { return cli.ReadSecret(a.c, "Passcode") }); err != nil {
		return nil, err
	}
	showRecoveryCodes(a.c, factor)
	return out, nil
}

// sendAnswer sets a field of the request and sends it. At a terminal, it asks until the answer is
// valid.
func (a *acceptance) sendAnswer(field *string, ask func() ([]byte, error)) (*conclavev1.AcceptInvitationResponse, error) {
	for {
		answer, err := ask()
		if err != nil {
			return nil, err
		}
		if *field = string(answer); *field == "" {
			continue
		}
		out, err := a.send()
		switch {
		case out.AlreadyAccepted != nil:
			return nil, errors.New("another request has just used the invitation; run 'conclave login --method token' with it again, and if your password fails, tell an operator immediately")
		case !errors.Is(err, client.ErrInvalid) || !cli.Interactive():
			return out, err
		}
		a.c.PrintErrln("Try again: " + cli.Printable(err.Error()))
	}
}

// readPassword skips the lines that close the quotation of a piped invitation.
func (a *acceptance) readPassword(question string) ([]byte, error) {
	for {
		password, err := cli.ReadSecret(a.c, question)
		closesQuotation := len(password) <= len("> ```") && len(bytes.Trim(password, "`'\"> ")) == 0
		switch {
		case enrolltoken.IsInvitation(string(password)):
			return nil, cli.ErrSeveralTokens
		case err != nil, cli.Interactive(), !closesQuotation:
			return password, err
		}
	}
}

func (a *acceptance) askNewPassword() ([]byte, error) {
	for {
		password, err := a.readPassword("New password")
		if err != nil || !cli.Interactive() {
			return password, err
		}
		again, err := cli.ReadSecret(a.c, "Repeat the password")
		if err != nil || bytes.Equal(password, again) {
			return password, err
		}
		a.c.PrintErrln("Try again: the passwords differ")
	}
}

// prepareKey saves the key before the invitation is used, so that a second attempt can get the
// certificate after a crash.
func (a *acceptance) prepareKey() error {
	if err := a.confirmReplacement(a.operatorContext, a.invitation.Username); err != nil {
		return err
	}
	file, _ := client.ContextFile(a.operatorContext) // confirmReplacement has checked the name
	a.keyFile = file + "." + enrolltoken.ID(a.invitation) + ".key"
	var err error
	if a.key, err = textfile.MaxValue.ReadFile(a.keyFile); errors.Is(err, fs.ErrNotExist) {
		a.key, err = saveNewKey(a.keyFile)
	}
	if err != nil {
		return err
	}
	signer, err := ca.ParseKey(a.key)
	if err != nil {
		return fmt.Errorf("%s is damaged; delete it, and try again: %w", a.keyFile, err)
	}
	der, err := ca.Request(signer)
	a.request.Csr = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	return err
}

func saveNewKey(file string) ([]byte, error) {
	signer, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	key, err := ca.EncodeKey(signer)
	if err != nil {
		return nil, err
	}
	return key.Expose(), cmp.Or(private.MkdirAll(filepath.Dir(file)), private.Replace(file, key.Expose()))
}

// logIn saves the operator's context first, so that it does not depend on the login.
func (a *acceptance) logIn(name string, out *conclavev1.AcceptInvitationResponse) (err error) {
	const unfinished = "the invitation is accepted, but %s failed; run 'conclave login --method token' with it again: %w"
	shown, next := map[string]any{"addresses": a.config.Addresses}, ""
	if a.invitation.Operator && out.Certificate != "" {
		config := a.config
		config.Certificate, config.Key, config.Enrollment = client.PEM(out.Certificate), a.key, enrolltoken.ID(a.invitation)
		if shown["operator_context"], err = client.WriteContext(a.operatorContext, config); err != nil {
			return fmt.Errorf(unfinished, "saving the operator certificate", err)
		}
		learnNodes(a.c, a.operatorContext)
		next = " For operator commands, add --context " + a.operatorContext + "."
	} else if a.invitation.Operator && !cli.HasOperatorContext(name, a.config) {
		next = cli.Printable(fmt.Sprintf(" This computer has no operator certificate. On your first one, run 'conclave operator cert issue %s --operator --ttl 365d --out DIR',"+
			" and log in here with those files and --context %s.", advice.Quote(a.invitation.Username), a.operatorContext))
	}
	_ = os.Remove(a.keyFile) // only an operator has one
	var fields map[string]any
	if out.Accepted {
		fields = map[string]any{"password": a.request.Password, "passcode": a.request.Passcode}
	} else if !cli.Interactive() {
		password, err := a.readPassword("Password")
		if err != nil {
			return err
		}
		passcode, _ := cli.ReadSecret(a.c, "Passcode") // an operator may have removed the factor
		fields = map[string]any{"password": string(password), "passcode": string(passcode)}
	}
	how := client.SavedLogin{Method: "userpass", Path: "auth/" + a.invitation.AuthPath, Username: a.invitation.Username}
	if err = Authenticate(a.c, &a.config, how, fields); err == nil {
		shown["context"], err = keepLogin(a.c, name, a.config)
	}
	if err != nil {
		return fmt.Errorf(unfinished, "the login", err)
	}
	return cli.Show(a.c, shown, cli.Linef("Logged in. Saved the login to %s.%s", shown["context"], next))
}
