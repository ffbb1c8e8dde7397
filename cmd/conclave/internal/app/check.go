package app

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
)

// trialSeconds is the TTL of a credential that is issued only to try the login.
const trialSeconds = 60

// trial logs in as an app.
type trial struct {
	jwtFile, certFile, keyFile, secretIDFile, required string
	// The contents of the files.
	jwt, cert, key, secretID []byte
}

func checkCommand() (*cobra.Command, func(c *cobra.Command, path string) error) {
	t := new(trial)
	c := &cobra.Command{
		Use: "check", Short: "Check that a program can start in an environment",
		Long: `Check that the servers and CI jobs of a service can read all variables of an
environment, and that no service token expires soon. The exit code is 2 if a
check fails.

With --require, the command checks only that the environment has each variable
that a .env file names. That needs no access to values, and suits a CI job.

For the other identities of "conclave app", the command also tries to log in.
With cert and approle, it uses a temporary credential. Otherwise, pass a
credential of the workload, and the command names each mismatch.`,
		Example: `  conclave env check --env prod
  conclave env check --env prod --require .env.example
  conclave env check --service payments/ledger --env prod --cert svid.pem --key svid_key.pem`,
	}
	f := c.Flags()
	f.StringVar(&t.jwtFile, "jwt-file", "", "`file` with a token of the pod or CI job, or - for standard input")
	f.StringVar(&t.certFile, "cert", "", "`file` with the workload's X.509-SVID")
	f.StringVar(&t.keyFile, "key", "", "`file` with the key of the SVID")
	f.StringVar(&t.secretIDFile, "secret-id-file", "", "`file` with a SecretID to try instead of a temporary one")
	f.StringVar(&t.required, "require", "", "check only that the environment has the variables that this .env `file` names")
	return c, t.run
}

func (t *trial) read(c *cobra.Command) (err error) {
	if (t.certFile == "") != (t.keyFile == "") {
		return cli.Usagef("--cert and --key must be used together")
	}
	for content, file := range map[*[]byte]string{&t.jwt: t.jwtFile, &t.cert: t.certFile, &t.key: t.keyFile, &t.secretID: t.secretIDFile} {
		if file == "" {
			continue
		}
		if *content, err = cli.ReadAll(c, file); err != nil {
			return err
		}
		if *content = bytes.TrimSpace(*content); len(*content) == 0 {
			return fmt.Errorf("%s is empty", file)
		}
	}
	return nil
}

func (t *trial) run(c *cobra.Command, path string) error {
	if c.Flags().Changed("require") {
		return checkRequired(c, path, t.required)
	}
	if err := t.read(c); err != nil {
		return err
	}
	d, err := cli.CallRoute(c, "read", path, new(conclavev1.AppRequest), new(conclavev1.AppDetails))
	if err != nil {
		return err
	}
	if t.secretID != nil && d.App.Identity != "approle" {
		return cli.Usagef("--secret-id-file applies only to the approle identity")
	}
	in := &conclavev1.CheckAppRequest{Jwt: string(t.jwt)}
	if t.cert != nil { // the file may also have the key, which stays here
		chain, err := ca.ParseCertificates(t.cert)
		if err != nil {
			return fmt.Errorf("%s: %w", t.certFile, err)
		}
		for _, one := range chain {
			in.Certificate += string(ca.EncodeCertificates(one.Raw))
		}
	}
	r, err := cli.CallRoute(c, "write", path+"/check", in, new(conclavev1.CheckAppResponse))
	if err != nil {
		return err
	}
	login := &conclavev1.AppFinding{Check: "login", Status: "ok", Detail: "logged in and listed " + d.App.Directory + "/"}
	if err := t.login(c, path, d); err != nil {
		if login.Status, login.Detail = "failed", err.Error(); errors.Is(err, errNotTried) {
			login.Status = "warning"
		}
	}
	r.Findings = append(r.Findings, login)
	table := cli.NewTable("CHECK", "STATUS", "DETAIL")
	for _, f := range r.Findings {
		table.Add(f.Check, f.Status, cli.Addressed(c, f.Detail))
	}
	if err := cli.ShowMessage(c, r, table); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Findings, func(f *conclavev1.AppFinding) bool { return f.Status == "failed" }) {
		return cli.ErrReported
	}
	return nil
}

// isOfAnotherCluster is true for an enrollment token that a context got after it followed a
// failover.
func isOfAnotherCluster(token string, own client.Config) bool {
	invitation, err := enrolltoken.Parse(token)
	issuer, issuerErr := x509.ParseCertificate(invitation.GetCa())
	trusted, trustedErr := ca.ParseCertificates(own.CA)
	return cmp.Or(err, issuerErr, trustedErr) == nil && ca.ClusterOf(issuer) != ca.ClusterOf(trusted[0])
}

var errNotTried = errors.New("not tried")

// login connects as the app's service would, but to the addresses that this command uses.
func (t *trial) login(c *cobra.Command, path string, d *conclavev1.AppDetails) error {
	own, err := cli.Config(c)
	if err != nil {
		return err
	}
	a, credential := d.App, string(t.secretID)
	config := own.WithoutIdentity()
	config.Context = "" // or Enroll would replace the user's context
	if issuesCredentials(a.Identity) && credential == "" {
		r, err := issue(c, path, trialSeconds)
		if err != nil {
			return fmt.Errorf("%w, because no credential could be issued: %w", errNotTried, err)
		}
		credential = r.Credential
	}
	method, logout := strings.TrimPrefix(own.Namespace+"/auth/"+a.AuthPath, "/"), ""
	switch {
	case a.Identity == "":
		return fmt.Errorf("%w; select an identity with --id, or run `%s`", errNotTried, scopeOf(path).Command("app identity add --identity KIND"))
	case a.Identity == "token":
		return fmt.Errorf("%w; set CONCLAVE_SERVICE, and run `conclave run -- true`", errNotTried)
	case a.Identity == "cert":
		logout = "sys/enrollment/revoke-self"
		if isOfAnotherCluster(credential, own) {
			config.Addresses = nil // the token has them
		}
		if config, err = client.Enroll(c.Context(), credential, config); err != nil {
			return err
		}
	case a.Identity == "approle":
		logout = "auth/token/revoke-self"
	case t.cert != nil:
		config.Method, config.Role, config.Certificate, config.Key = method, a.Role, t.cert, t.key
	case t.jwt != nil:
		config.Method, config.Role, config.Proof = method, a.Role, func() (string, error) { return string(t.jwt), nil }
	case a.Identity == "spiffe":
		return fmt.Errorf("%w; pass the workload's SVID with --cert and --key", errNotTried)
	default:
		return fmt.Errorf("%w; pass a token of the pod or job with --jwt-file", errNotTried)
	}
	service, err := client.New(config)
	if err != nil {
		return err
	}
	defer service.Close()
	if a.Identity == "approle" {
		if err := service.Login(c.Context(), "auth/"+a.AuthPath+"/login", map[string]string{"role_id": d.RoleId, "secret_id": credential}); err != nil {
			return err
		}
	}
	_, err = service.Call(c.Context(), "list", a.Mount+"/metadata"+strings.TrimPrefix(a.Directory, a.Mount), map[string]int{"limit": 1})
	if errors.Is(err, client.ErrNotFound) { // the directory is empty
		err = nil
	}
	if logout != "" {
		if _, failed := service.Call(c.Context(), "write", logout, nil); failed != nil {
			cli.Warn(c, "the temporary login could not be revoked: "+failed.Error())
		}
	}
	return err
}
