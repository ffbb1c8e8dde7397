package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

type shareFlags struct {
	with         string
	ttl          period
	list, revoke bool
}

func shareSecretCommand() *cobra.Command {
	s := shareFlags{ttl: period(time.Hour)}
	c := &cobra.Command{
		Use:   "share PATH --with NAME",
		Short: "Grant a colleague temporary read access to a secret",
		Long: `Grant a colleague temporary read access to a secret. They use their own login,
so you do not send them any secret.

The access expires automatically. It is revoked earlier if your token or
certificate expires or is revoked, as by "conclave logout", or if you lose read
access to the secret. The audit log records both of you for each read. You need
the update capability on sys/sharing/PATH.`,
		Example: `  conclave share secret/app/db --with bob --for 1h
  conclave share --list
  conclave share secret/app/db --with bob --revoke`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completePath,
		RunE:              s.run,
	}
	f := c.Flags()
	f.StringVar(&s.with, "with", "", "`name` of an entity, an auth method user or a client certificate")
	f.Var(&s.ttl, "for", "duration of the access, at most 30d")
	f.Lookup("for").DefValue = "1h"
	f.BoolVar(&s.revoke, "revoke", false, "revoke the access")
	f.BoolVar(&s.list, "list", false, "list shared secrets, optionally under PATH")
	c.MarkFlagsMutuallyExclusive("for", "revoke", "list")
	c.MarkFlagsMutuallyExclusive("with", "list")
	return c
}

func (s *shareFlags) run(c *cobra.Command, args []string) error {
	path := strings.Join(args, "")
	switch {
	case !s.list && (path == "" || s.with == ""):
		return usage("specify a secret and a recipient: conclave share secret/app/db --with bob")
	case time.Duration(s.ttl) < time.Second:
		return usage("--for must be at least 1s; use --revoke to revoke access")
	}
	cluster, err := connect(c)
	if err != nil {
		return err
	}
	switch {
	case s.list:
		return listShares(c, cluster, path)
	case s.revoke:
		warnings, err := cluster.Unshare(c.Context(), path, s.with)
		if err != nil {
			return err
		}
		showWarnings(c, &conclavev1.CallResponse{Warnings: warnings})
		return show(c, struct{}{}, linef("%s is no longer shared with %s.", printable(path), printable(s.with)))
	}
	share, warnings, err := cluster.Share(c.Context(), path, s.with, time.Duration(s.ttl))
	if err != nil {
		return err
	}
	showWarnings(c, &conclavev1.CallResponse{Warnings: warnings})
	get := "conclave kv get "
	if config, _ := configuration(c); config.Namespace != "" {
		get += "--namespace " + shellWord(config.Namespace) + " "
	}
	return showMessage(c, share, line(fmt.Sprintf("%s can read %s until %s. They can run this with their own login:\n\n  %s",
		printable(share.With), printable(share.Path), when(share.Expires.AsTime()), get+shellWord(share.Path))))
}

func listShares(c *cobra.Command, cluster *client.Client, path string) error {
	all, err := cluster.Shares(c.Context(), trimSlash(path))
	if err != nil {
		return err
	}
	t := newTable("PATH", "WITH", "BY", "EXPIRES")
	for _, s := range all {
		t.add(s.Path, s.With, s.By, when(s.Expires.AsTime()))
	}
	return showMessage(c, &conclavev1.SharedSecrets{Shares: all}, t.or(line("No shared secrets found.")))
}

var plainWord = regexp.MustCompile(`^[\w./:@-]+$`)

// shellWord quotes a text for a POSIX shell, if it needs that.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
