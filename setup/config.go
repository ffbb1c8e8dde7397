//go:build linux

package setup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/conclave-secrets/conclave/deploy"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/server"
)

const (
	defaultConfig  = "/etc/conclave/conclave.hcl"
	defaultData    = "/var/lib/conclave"
	defaultBackups = "/var/backups/conclave"
)

// managed reports whether setup controls the node's service.
func (s *setup) managed() bool { return s.Config == "" }

func (s *setup) configFile() string { return cmp.Or(s.Config, defaultConfig) }

func (s *setup) loadConfig() (err error) {
	switch {
	case !s.managed():
	case isPodConfig():
		s.Config = defaultConfig
	case !exists("/run/systemd/system"):
		return errors.New("systemd is not running; start the node with 'conclave server --config FILE', and add --config FILE to this command")
	case os.Geteuid() != 0:
		return errors.New("setup installs a system service; run it with sudo, or pass --config FILE for a running node")
	case !exists(defaultConfig):
		s.node = &server.Config{NodeID: "n1", DataDir: defaultData}
		return s.node.Check()
	}
	if s.node, err = server.ReadConfig(s.configFile()); err != nil {
		return fmt.Errorf("%s is not a valid configuration:\n%w", s.configFile(), err)
	}
	return nil
}

// publishCA is for those without a login. Nobody can log in to a sealed cluster.
func (s *setup) publishCA() {
	if k := s.node.Kubernetes; k != nil {
		s.Printf("Monitors and key holders get the CA certificate with:\n  kubectl get configmap -n %s %s -o jsonpath='{.data.ca\\.crt}'", k.Namespace, k.CAConfigMap)
		return
	}
	name := filepath.Join(filepath.Dir(s.configFile()), "cluster-ca.crt")
	if err := writePublic(name, s.identity.CA); err != nil {
		s.warn("cannot save the CA certificate (%v); key holders without a login need the output of 'conclave read sys/ca --field ca'", err)
		return
	}
	_, port, _ := net.SplitHostPort(s.node.Listen.API)
	s.Printf("Saved the CA certificate for monitors and key holders. Without a login, holders first run:\n  export CONCLAVE_ADDR=%s CONCLAVE_CACERT=%s", net.JoinHostPort(s.node.Advertise, port), name)
}

// withChecksum lets a later run tell that nobody has edited the settings.
func withChecksum(settings string) string {
	sum := sha256.Sum256([]byte(settings))
	return fmt.Sprintf("# Written by \"conclave operator setup\" (%x). You can edit it; see docs/reference/configuration.md.\n%s", sum[:4], settings)
}

func isUnedited(text string) bool {
	_, settings, _ := strings.Cut(text, "\n")
	return text == deploy.ServerConfig || text == withChecksum(settings)
}

func (s *setup) ownsConfig() bool {
	return s.managed() && (!exists(defaultConfig) || isUnedited(contents(defaultConfig)))
}

// auditBlock limits the audit log to a quarter of the disk.
func (s *setup) auditBlock() string {
	var disk syscall.Statfs_t
	dir := s.node.DataDir
	for syscall.Statfs(dir, &disk) != nil && dir != "/" {
		dir = filepath.Dir(dir)
	}
	return fmt.Sprintf("audit {\n  compress = true\n  max_age  = \"400d\"\n  max_size = \"%dMiB\"\n}\n", max(disk.Blocks*uint64(disk.Bsize)/4>>20, 8))
}

// planNode returns the steps that leave a node waiting for its cluster.
func (s *setup) planNode(ctx context.Context, id string, seals []string) ([]step, error) {
	settings, err := s.missingSettings(id, seals)
	switch {
	case err != nil:
	case s.ownsConfig():
		s.newConfig = withChecksum(fmt.Sprintf("data_dir = %q\naudit_sink_dir = \"/var/log/conclave\"\n%s%s", defaultData, settings, s.auditBlock()))
	case settings != "":
		err = fmt.Errorf("setup does not change %s, because it is your own; put these settings in it, and repeat the command:\n%s", s.configFile(), settings)
	case s.node.Audit == nil && s.inPod():
		s.Printf("The audit log will grow without limit. Add this to the Helm value extraConfig:\n%s", s.auditBlock())
	case s.node.Audit == nil:
		s.Printf("The audit log will grow without limit. Add this to %s, and restart the node:\n%s", s.configFile(), s.auditBlock())
	}
	if err != nil {
		return nil, err
	}
	steps := []step{{"prepare the node's directories and seal keys", func(ctx context.Context) error {
		if err := s.prepareBackupDir(ctx); err != nil {
			return err
		}
		if err := s.installConsoleCertificate(ctx); err != nil {
			return err
		}
		return s.createSealKeys(ctx, seals)
	}}}
	if s.managed() {
		steps = []step{{"install conclave.service", s.install}, steps[0], {"start the node with " + defaultConfig, s.start}}
	}
	return steps, s.diagnose(ctx)
}

// missingSettings returns all settings if setup owns the file.
func (s *setup) missingSettings(id string, seals []string) (text string, err error) {
	present := s.node
	if s.ownsConfig() {
		present = new(server.Config)
	}
	if present.NodeID != id {
		text += fmt.Sprintf("node_id = %q\n", id)
	}
	if present.Advertise != s.Advertise {
		text += fmt.Sprintf("advertise = %q\n", s.Advertise)
	}
	for _, name := range seals {
		path := s.sealKeyPath(name)
		switch {
		case slices.ContainsFunc(present.Seals, func(b server.Seal) bool { return cmp.Or(b.Name, b.Type) == name && (path == "" || b.Path == path) }):
		case path == "":
			return "", fmt.Errorf("the cluster has the seal %s; copy its block from another node to %s, or add --seal shares to join without seals", name, s.configFile())
		default:
			text += fmt.Sprintf("seal \"file\" {\n  name = %q\n  path = %q\n}\n", name, path)
		}
	}
	return text + s.consoleSettings(present), nil
}

// diagnose checks the configuration that the node will have.
func (s *setup) diagnose(ctx context.Context) error {
	file := s.configFile()
	if s.newConfig != "" {
		draft, err := os.CreateTemp("", "conclave-*.hcl")
		if err != nil {
			return err
		}
		file = draft.Name()
		defer os.Remove(file)
		certificate, key := s.consoleFiles() // their copies do not exist yet
		text := strings.NewReplacer(strconv.Quote(consoleCertFile), strconv.Quote(certificate), strconv.Quote(consoleKeyFile), strconv.Quote(key)).Replace(s.newConfig)
		if _, err = draft.WriteString(text); cmp.Or(err, draft.Close()) != nil {
			return fmt.Errorf("cannot write %s; free up space", file)
		}
	}
	problems := []error{s.checkProcess(ctx)}
	for _, f := range server.Diagnose(ctx, file) {
		switch {
		case f.Check == "seals": // the node tests them, with its own user and credentials
		case f.Result == server.Failed:
			problems = append(problems, fmt.Errorf("%s: %s", f.Check, f.Detail))
		case f.Result == server.Warning && f.Check == "clock":
			s.warn("%s", f.Detail)
		}
	}
	if err := errors.Join(problems...); err != nil {
		return fmt.Errorf("nothing was changed; fix these problems, and repeat the command:\n%w", err)
	}
	return nil
}

// checkProcess checks a node that is already running.
func (s *setup) checkProcess(ctx context.Context) error {
	if s.managed() && systemctl(ctx, "is-active", unit) != nil {
		return nil
	}
	switch err := s.await(ctx, startPatience, func() error { return s.responds(ctx, server.SetupSocket) }); {
	case err != nil && s.managed():
		return fmt.Errorf("%s is running, but not with the data directory %s; stop it if it belongs to no cluster", unit, s.node.DataDir)
	case err != nil:
		return fmt.Errorf("no node is running in %s; start it with 'conclave server --config %s'", s.node.DataDir, advice.Quote(s.Config))
	case s.responds(ctx, server.LocalSocket) != nil:
		return s.checkPorts()
	case !s.managed():
		return errors.New("an earlier initialization was interrupted, and its key shares are void; restart the node")
	}
	return nil
}

// checkPorts is for a waiting node, which opens these ports only once it has a cluster.
func (s *setup) checkPorts() error {
	l := s.node.Listen
	for _, address := range []string{l.HTTP, l.API, l.Peer, l.Gossip} {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return fmt.Errorf("ports: %w; stop the program that uses it, or change listen in %s", err, s.configFile())
		}
		_ = listener.Close()
	}
	return nil
}
