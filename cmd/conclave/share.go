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
		Short: "Let a colleague read a secret for a while",
		Long: `Let a colleague read a secret for a while, with their own login. Nothing secret has to be sent to them.

The share ends by itself. It ends earlier when your token or certificate does, as by 'conclave logout', or when you may no longer read the
secret. The audit log names both of you at each read. You need the capability update on sys/sharing/PATH.`,
		Example: `  conclave share secret/app/db --with bob --for 1h
  conclave share --list
  conclave share secret/app/db --with bob --revoke`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completePath,
		RunE:              s.run,
	}
	f := c.Flags()
	f.StringVar(&s.with, "with", "", "the `name` of an entity, of a user of an auth method, or of a client certificate")
	f.Var(&s.ttl, "for", "how long, at most 30d")
	f.Lookup("for").DefValue = "1h"
	f.BoolVar(&s.revoke, "revoke", false, "end the share now")
	f.BoolVar(&s.list, "list", false, "list the shares of a secret or folder, or all without a PATH")
	c.MarkFlagsMutuallyExclusive("for", "revoke", "list")
	c.MarkFlagsMutuallyExclusive("with", "list")
	return c
}

func (s *shareFlags) run(c *cobra.Command, args []string) error {
	path := strings.Join(args, "")
	switch {
	case !s.list && (path == "" || s.with == ""):
		return usage("name a secret and who receives it: conclave share secret/app/db --with bob")
	case time.Duration(s.ttl) < time.Second:
		return usage("--for is at least 1s; --revoke ends a share")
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
		return show(c, struct{}{}, linef("%s is not shared with %s any more.", printable(path), printable(s.with)))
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
	return showMessage(c, share, line(fmt.Sprintf("%s can read %s until %s. With their own login, they type:\n\n  %s",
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
	return showMessage(c, &conclavev1.SharedSecrets{Shares: all}, t.or(line("No secret is shared.")))
}

var plainWord = regexp.MustCompile(`^[\w./:@-]+$`)

// shellWord quotes a text for a POSIX shell, if it needs that.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
