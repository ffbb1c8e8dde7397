// Package ssh has "conclave ssh", which logs in with a short-lived certificate, and its setup.
package ssh

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"
	sshagent "golang.org/x/crypto/ssh/agent"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/sshkey"
)

// The names that setup uses, and that a login expects.
const (
	defaultMount = "ssh"
	defaultRole  = "user"
)

// grace is how long the helpers of ssh, such as a ProxyCommand, may outlive it.
const grace = 2 * time.Second

type login struct {
	mount, role string
	principals  []string
	ttl         cli.Duration
}

// Command returns "conclave ssh".
func Command() *cobra.Command {
	var l login
	c := &cobra.Command{
		Use: "ssh [USER@]HOST [ARGUMENT]...", Short: "Log in to a host with a short-lived SSH certificate",
		Long: `Log in to a host with a short-lived SSH certificate.

The command generates a key in memory, has it signed for the remote user, and
runs ssh. The key is never written to a file: ssh gets it from a temporary
agent. Arguments after the host go to ssh. The exit code is that of ssh.`,
		Example: `  conclave ssh ada@web1.example
  conclave ssh ada@web1.example -p 2222 uptime
  conclave ssh --role deploy --ttl 5m deploy@web1.example`,
		Args: cli.Positional("HOST", "[ARGUMENT]..."),
		RunE: l.run,
	}
	flags := c.Flags()
	flags.SetInterspersed(false) // what follows the host is for ssh
	flags.StringVar(&l.mount, "mount", defaultMount, "`path` of the SSH secrets engine")
	flags.StringVar(&l.role, "role", defaultRole, "`name` of the role that signs the key")
	flags.StringArrayVar(&l.principals, "principal", nil, "`name` to request in place of the remote user; can be repeated")
	flags.Var(&l.ttl, "ttl", "lifetime of the certificate (default: that of the role)")
	c.AddCommand(setupCommand())
	return c
}

func (l *login) run(c *cobra.Command, args []string) error {
	if runtime.GOOS == "windows" {
		return errors.New("OpenSSH for Windows cannot use a temporary agent; get a key with a certificate block of `conclave agent`, and pass it to ssh -i")
	}
	user, err := remoteUser(args)
	if err != nil {
		return cmp.Or(misplacedFlag(c, args), err)
	}
	if len(l.principals) == 0 {
		l.principals = []string{user}
	}
	keys, err := l.signedKey(c)
	if err != nil {
		return err
	}
	return runSSH(keys, args)
}

// misplacedFlag explains why ssh has rejected the arguments, if one is a flag of this command.
func misplacedFlag(c *cobra.Command, args []string) error {
	for _, arg := range args {
		name, long := strings.CutPrefix(arg, "--")
		if name, _, _ = strings.Cut(name, "="); long && c.Flag(name) != nil {
			return cli.Usagef("put --%s before the host; the arguments after the host go to ssh", name)
		}
	}
	return nil
}

// remoteUser asks ssh, which knows its options and configuration files.
func remoteUser(args []string) (string, error) {
	var problem bytes.Buffer
	query := exec.Command("ssh", append([]string{"-G"}, args...)...)
	query.Env, query.Stderr = agent.WithoutCredentials(os.Environ()), &problem
	settings, err := query.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", errors.New("ssh is not installed; install OpenSSH's client (Debian package openssh-client)")
	}
	for line := range strings.Lines(string(settings)) {
		if user, ok := strings.CutPrefix(line, "user "); ok && err == nil {
			return strings.TrimSpace(user), nil
		}
	}
	first, _, _ := strings.Cut(problem.String(), "\n")
	return "", fmt.Errorf("ssh rejects the arguments or its configuration: %s", cli.Printable(strings.TrimSpace(first)))
}

// signedKey returns an agent that has a new key with its certificate.
func (l *login) signedKey(c *cobra.Command) (sshagent.Agent, error) {
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, err
	}
	defer cluster.Close() // the session can last for days
	key, path := sshkey.New(), cli.TrimSlash(l.mount)+"/sign/"+l.role
	text, err := cluster.Call(c.Context(), "write", path, map[string]any{"public_key": key.Public(), "valid_principals": l.principals, "ttl": l.ttl.Seconds()})
	if cli.Spinner.Stop(); err != nil {
		return nil, fmt.Errorf("%s did not sign a key for %s: %w", path, cli.Printable(strings.Join(l.principals, ", ")), err)
	}
	var signed struct {
		SignedKey string `json:"signed_key"`
	}
	_ = json.Unmarshal(text, &signed) // the next step fails without the field
	cert, err := sshkey.ParseCertificate(signed.SignedKey)
	if err != nil {
		return nil, err
	}
	keys := sshagent.NewKeyring()
	return keys, keys.Add(sshagent.AddedKey{PrivateKey: key.Private, Certificate: cert, Comment: path})
}

// runSSH serves the agent on a socket in a private directory while ssh runs.
func runSSH(keys sshagent.Agent, args []string) error {
	signals, stop := child.Signals()
	defer stop()
	keeper := child.NewKeeper()
	defer keeper.Close()
	dir, err := socketDirectory()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "agent")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return fmt.Errorf("cannot start the temporary agent: %w", err)
	}
	defer listener.Close()
	keeper.File(socket)
	go serveAgent(listener, keys)

	// The options take precedence over ssh_config. The variable reaches the ssh of a jump host.
	args = append([]string{"-o", "IdentityAgent=SSH_AUTH_SOCK", "-o", "IdentitiesOnly=no"}, args...)
	p, err := child.Start("ssh", args, append(agent.WithoutCredentials(os.Environ()), "SSH_AUTH_SOCK="+socket), grace, keeper)
	if err != nil {
		return err
	}
	for {
		select {
		case s := <-signals:
			p.Relay(s)
		case <-p.Done():
			if p.Code() != 0 {
				return cli.ExitCode(p.Code())
			}
			return nil
		}
	}
}

// socketDirectory avoids a TMPDIR that is too long for the address of a socket.
func socketDirectory() (string, error) {
	in := os.TempDir()
	if len(in) > 64 {
		in = "/tmp"
	}
	return os.MkdirTemp(in, "conclave-ssh-")
}

func serveAgent(listener net.Listener, keys sshagent.Agent) {
	log.SetOutput(io.Discard) // the library logs each extension that it does not support
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			_ = sshagent.ServeAgent(keys, conn) // returns when ssh disconnects
		}()
	}
}
