//go:build linux

package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/discovery"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/transport/owncert"
)

// Setup never suggests that browsers trust the cluster CA. It has no name constraints, so a holder
// of its key could impersonate every website to them.

const (
	consoleCertFile, consoleKeyFile = "/etc/conclave/tls.crt", "/etc/conclave/tls.key"
	certbotHook                     = "/etc/letsencrypt/renewal-hooks/deploy/conclave"
	invitePolicy                    = teams.InvitePolicy
)

// askConsole asks only a person who has had other questions, because scripts predate this one.
func (s *setup) askConsole() error {
	isAnswering := s.asked && s.MayAsk()
	if s.ConsoleURL != "" || !isAnswering || !s.ownsConfig() {
		if s.asked && cmp.Or(s.ConsoleURL, s.node.UIURL) == "" {
			s.Printf("Skipped the question for the console's address. To let people join in a browser, repeat this command later with --console-url.")
		}
		return s.checkConsole()
	}
	err := s.ask("console-url", "", "Console URL (needs a certificate that browsers trust; Enter for none)", "", func(text string) error {
		s.ConsoleURL = text
		if text == "" {
			return nil
		}
		_, err := consolelink.Parse(text)
		return err
	})
	if err != nil || s.ConsoleURL == "" {
		return cmp.Or(err, s.checkConsole())
	}
	return s.askConsoleCertificate()
}

// askJoinedConsole takes the URL of the other nodes. A node without it would link to no page while
// it leads.
func (s *setup) askJoinedConsole(url string) error {
	switch {
	case url == "" || s.ConsoleURL != "":
		return s.checkConsole()
	case !s.ownsConfig():
		if s.node.UIURL == "" {
			s.warn("the other nodes have ui_url = %q; add it to %s, or this node's invitations and events have no links", url, s.configFile())
		}
		return s.checkConsole()
	}
	s.ConsoleURL = url
	if s.MayAsk() {
		return s.askConsoleCertificate()
	}
	if s.ConsoleCert == "" {
		s.warn("this node has no certificate for %s, so only a proxy can serve the console from it; see --console-cert", url)
	}
	return s.checkConsole()
}

func (s *setup) askConsoleCertificate() error {
	key := s.ConsoleKey
	return s.ask("console-cert", s.ConsoleCert, "Certificate file, or certbot's directory (Enter if a proxy has the certificate)", "", func(name string) (err error) {
		s.ConsoleCert, s.ConsoleKey = name, key
		if text := contents(name); key == "" && text != "" && !strings.Contains(text, "PRIVATE KEY") {
			s.ConsoleKey, err = s.Ask("Key file")
		}
		return cmp.Or(err, s.checkConsole())
	})
}

func isDirectory(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

func (s *setup) consoleFiles() (certificate, key string) {
	if isDirectory(s.ConsoleCert) {
		return filepath.Join(s.ConsoleCert, "fullchain.pem"), cmp.Or(s.ConsoleKey, filepath.Join(s.ConsoleCert, "privkey.pem"))
	}
	return s.ConsoleCert, cmp.Or(s.ConsoleKey, s.ConsoleCert)
}

func (s *setup) checkConsole() error {
	origin, err := consolelink.Parse(s.ConsoleURL)
	switch {
	case s.ConsoleURL == "" && s.ConsoleCert+s.ConsoleKey == "":
		return nil
	case err != nil:
		return UsageError{fmt.Errorf("--console-url: %w", err)}
	case s.ConsoleCert == "" && s.ConsoleKey != "":
		return UsageError{errors.New("--console-key requires --console-cert")}
	}
	s.ConsoleURL = string(origin)
	if s.ConsoleCert == "" {
		return nil
	}
	if s.ConsoleCert, err = filepath.Abs(s.ConsoleCert); err != nil {
		return err
	}
	source := &owncert.Source{Names: []string{origin.Host()}}
	source.CertFile, source.KeyFile = s.consoleFiles()
	_, err = source.Reload(time.Now())
	return err
}

func (s *setup) consoleSettings(present *server.Config) (text string) {
	if s.ConsoleURL != "" && present.UIURL != s.ConsoleURL {
		text = fmt.Sprintf("ui_url = %q\n", s.ConsoleURL)
	}
	if s.ConsoleCert == "" || present.Listen != nil && present.Listen.TLSCertFile != "" {
		return text
	}
	certificate, key := s.consoleFiles()
	if s.ownsConfig() {
		certificate, key = consoleCertFile, consoleKeyFile
	}
	return text + fmt.Sprintf("listen {\n  tls_cert_file = %q\n  tls_key_file  = %q\n  tls_names     = [%q]\n}\n", certificate, key, consolelink.Origin(s.ConsoleURL).Host())
}

// installConsoleCertificate copies the files, because only root can read those of certbot.
func (s *setup) installConsoleCertificate(ctx context.Context) error {
	if s.ConsoleCert == "" || s.newConfig == "" {
		return nil
	}
	certificate, key := s.consoleFiles()
	for _, file := range [][2]string{{key, consoleKeyFile}, {certificate, consoleCertFile}} { // one file can have both
		command := []string{"install", "-m", "640", "-g", "conclave", file[0], file[1]}
		if file[0] == file[1] {
			command = []string{"sh", "-c", `chgrp conclave "$0" && chmod 640 "$0"`, file[1]}
		}
		if err := run(ctx, command[0], command[1:]...); err != nil {
			return err
		}
	}
	if filepath.Dir(s.ConsoleCert) != "/etc/letsencrypt/live" || !plainPath.MatchString(s.ConsoleCert) {
		s.Printf("Copied the console's certificate. To renew it, overwrite %s and %s.", consoleCertFile, consoleKeyFile)
		return nil
	}
	hook := fmt.Sprintf(`#!/bin/sh -e
# Written by "conclave operator setup". The node reloads these files.
[ "$RENEWED_LINEAGE" = %s ] || exit 0
install -m 640 -g conclave "$RENEWED_LINEAGE/privkey.pem" %s
install -m 640 -g conclave "$RENEWED_LINEAGE/fullchain.pem" %s
`, s.ConsoleCert, consoleKeyFile, consoleCertFile)
	s.Printf("Copied the console's certificate. %s copies each renewal.", certbotHook)
	return cmp.Or(writePublic(certbotHook, hook), os.Chmod(certbotHook, 0o755))
}

// planLaterConsole gives a node that is already set up the console's address. It does not restart
// the node, because that can seal the cluster.
func (s *setup) planLaterConsole() ([]step, error) {
	if origin, _ := consolelink.Parse(s.ConsoleURL); s.node.UIURL != "" && string(origin) == s.node.UIURL {
		return nil, errDone
	}
	if err := s.checkConsole(); err != nil {
		return nil, err
	}
	settings := s.consoleSettings(s.node)
	if !s.ownsConfig() || s.node.UIURL != "" {
		s.warn("setup does not change %s, because it is your own or has another address; put these settings in it, and restart the node:\n%s", s.configFile(), settings)
		return nil, errDone
	}
	_, present, _ := strings.Cut(contents(defaultConfig), "\n")
	s.newConfig = withChecksum(present + settings)
	return []step{{"add the console's address to " + defaultConfig, func(ctx context.Context) error {
		if err := s.installConsoleCertificate(ctx); err != nil {
			return err
		}
		if err := os.WriteFile(defaultConfig, []byte(s.newConfig), 0o644); err != nil { // it keeps its owner and mode
			return err
		}
		s.result.Summary = "Added the console's address to " + defaultConfig + ". It is not served or verified yet. Next:\n" +
			"1. Run 'sudo systemctl restart conclave'. A node without a seal or an unsealed peer then needs key shares.\n" +
			"2. Operators who cannot invite people in the console need the policy " + invitePolicy + "; see docs/get-started/console.md."
		return s.Report(s.result)
	}}}, nil
}

// allowInvitations is for the operators' logins, which do not use the operator certificate.
func (s *setup) allowInvitations(ctx context.Context) error {
	rule := map[string]string{"policy": `path "sys/enrollment/invite-new" { capabilities = ["update"] }` + "\n"}
	if err := s.call(ctx, "write", "sys/policies/acl/"+invitePolicy, rule, nil); err != nil {
		return err
	}
	for _, name := range s.Operators {
		if err := s.call(ctx, "write", "identity/entity/name/"+name, map[string][]string{"policies": {invitePolicy}}, nil); err != nil {
			return err
		}
	}
	s.Printf("Allowed the operators to invite people.")
	return nil
}

// verifyConsole only warns, because a name or a proxy is often set up later.
func (s *setup) verifyConsole(ctx context.Context) {
	if s.node.UIURL == "" {
		return
	}
	s.result.ConsoleURL = consolelink.Origin(s.node.UIURL).Page("", "")
	if err := s.fetchConsole(ctx); err != nil {
		s.warn("the console at %s is not verified: %v. Fix that before you send links, and never skip a browser's certificate warning", s.result.ConsoleURL, err)
		return
	}
	s.Printf("Verified the console at %s from this host. Other devices are not verified.", s.result.ConsoleURL)
}

// fetchConsole uses the system's trust store, as a browser would.
func (s *setup) fetchConsole(ctx context.Context) error {
	body, err := fetch(ctx, s.node.UIURL+discovery.Path)
	if err != nil {
		return err
	}
	var found discovery.Document
	if json.Unmarshal(body, &found) != nil || !strings.Contains(found.CA, strings.TrimSpace(s.identity.CA)) {
		return errors.New("the address does not lead to this cluster")
	}
	_, err = fetch(ctx, s.result.ConsoleURL+"sign-in")
	return err
}

func fetch(ctx context.Context, address string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Close = true
	response, err := (&http.Client{Timeout: startPatience}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned the status %d; a proxy must pass the Host header", address, response.StatusCode)
	}
	return io.ReadAll(io.LimitReader(response.Body, 1<<20))
}
