package engines

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/events"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const webhooksPath = "sys/webhooks"

// WebhookCommand returns "conclave webhook".
func WebhookCommand() *cobra.Command {
	c := cli.Group("webhook", "Manage webhooks", webhookCreate(), webhookList(), webhookTest(), webhookRotate(), webhookResume(), webhookDelete(),
		cli.ShowCommand("NAME", "Show a webhook", webhooksPath, "conclave webhook show alerts"))
	c.Long = `Manage webhooks.

A webhook receives events from its namespace, such as secret.expiring or
rotation.failed, with at-least-once delivery. Requests are signed according to
the Standard Webhooks specification.`
	return c
}

// webhookView is a webhook as the cluster takes and shows it.
type webhookView struct {
	Name          string   `json:"name,omitempty"`
	URL           string   `json:"url"`
	Events        []string `json:"events"`
	Owner         string   `json:"owner,omitempty"`
	Environments  []string `json:"environments,omitempty"`
	CA            string   `json:"ca,omitempty"`
	AllowLoopback bool     `json:"allow_loopback,omitempty"`
	Waiting       uint64   `json:"waiting,omitempty"`
	Failure       string   `json:"failure,omitempty"`
	Next          string   `json:"next,omitempty"`
	Dropped       uint64   `json:"dropped,omitempty"`
	GivenUp       uint64   `json:"given_up,omitempty"`
	Format        string   `json:"format,omitempty"`
	WrittenBy     string   `json:"written_by,omitempty"`
	Written       string   `json:"written,omitempty"`
	SuspendedBy   []string `json:"suspended_by,omitempty"`
	Disabled      bool     `json:"disabled,omitempty"`
}

// problem returns why a webhook receives no events, or an empty string.
func (v webhookView) problem() string {
	switch {
	case len(v.SuspendedBy) > 0:
		return "suspended by the break-glass order " + strings.Join(v.SuspendedBy, ", ")
	case v.Disabled:
		return "disabled, because the receiver responded with 410 Gone"
	}
	return v.Failure
}

// warnOfUnknownEvents warns of patterns that match no event type.
func warnOfUnknownEvents(c *cobra.Command, patterns []string) {
	var known []string
	for _, e := range events.All {
		known = append(known, e.Name)
	}
	for _, pattern := range patterns {
		if prefix, many := strings.CutSuffix(pattern, "*"); !slices.ContainsFunc(known, func(e string) bool { return e == pattern || many && strings.HasPrefix(e, prefix) }) {
			c.PrintErrf("Warning: unknown event %s. Known events: %s.\n", cli.Printable(pattern), strings.Join(known, ", "))
		}
	}
}

// webhookURL returns the URL that an argument names. "-" prompts or reads standard input.
func webhookURL(c *cobra.Command, argument, format string) (string, error) {
	var text []byte
	var err error
	switch {
	case argument == "-":
		text, err = cli.ReadValue(c, "URL")
	case strings.HasPrefix(argument, "@"):
		text, err = cli.ReadText(c, argument)
	case format == "slack":
		err = cli.Usagef("the URL of a Slack webhook is a secret; pass - to enter it or read it from standard input, or @FILE")
	default:
		text = []byte(argument)
	}
	address := strings.TrimSpace(string(text))
	if format != "slack" && strings.HasPrefix(address, "https://hooks.slack.com/services/") {
		cli.Warn(c, "this is the URL of a Slack webhook, which needs --format slack")
	}
	return address, err
}

func webhookCreate() *cobra.Command {
	var v webhookView
	var caFile string
	c := &cobra.Command{
		Use: "create NAME URL", Short: "Create a webhook or replace its settings", Args: cli.Positional("NAME", "URL"),
		Long: `Create a webhook or replace its settings. The signing key is shown only once,
when the webhook is created.

With --format slack, events are sent as text to a Slack-compatible incoming
webhook. Such a URL is a secret: pass - to enter it at a prompt or read it from
standard input, or @FILE. It cannot be read back.`,
		Example: `  conclave webhook create ops https://hooks.example.com/conclave --event 'rotation.*' --event secret.expiring
  conclave webhook create rotator https://rotate.example.com/ --ca internal-ca.crt       # a rotator; receives no events
  conclave webhook create chat - --format slack --event 'alarm.*' --event 'breakglass.*'`,
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("owner") && v.Owner == "" || c.Flags().Changed("env") && len(v.Environments) == 0 {
				return cli.Usagef("--owner and --env cannot be empty; omit them to send all events")
			}
			var err error
			if v.URL, err = webhookURL(c, args[1], v.Format); err != nil {
				return err
			}
			warnOfUnknownEvents(c, v.Events)
			if caFile != "" {
				authorities, err := textfile.Read(caFile)
				if err != nil {
					return err
				}
				v.CA = string(authorities)
			}
			input, err := json.Marshal(v)
			if err != nil {
				return err
			}
			return showWebhookKey(c, args[0], "", input, v.Format)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&v.Events, "event", []string{}, "`event` to subscribe to, a prefix such as \"rotation.*\", or \"*\" for all but variables.changed")
	f.StringVar(&v.Owner, "owner", "", "send only the events of this `owner`, such as a team")
	f.StringSliceVar(&v.Environments, "env", nil, "send only the events of this `environment`; repeatable")
	f.StringVar(&v.Format, "format", "standard", "`format` of requests: standard or slack")
	f.StringVar(&caFile, "ca", "", "CA certificate `file` of the receiver, if the system does not trust it")
	f.BoolVar(&v.AllowLoopback, "allow-loopback", false, "allow a receiver at a loopback address")
	return cli.WithIdempotencyKey(c)
}

func webhookRotate() *cobra.Command {
	return cli.WithIdempotencyKey(&cobra.Command{
		Use: "rotate NAME", Short: "Rotate the signing key of a webhook", Args: cli.Positional("NAME"),
		Long: `Rotate the signing key of a webhook. For 24 hours, requests are signed with both
keys, so that the receiver can switch.`,
		Example: "  conclave webhook rotate ops",
		RunE:    func(c *cobra.Command, args []string) error { return showWebhookKey(c, args[0], "/rotate-key", nil, "") },
	})
}

// showWebhookKey writes to a path of a webhook that answers with its key.
func showWebhookKey(c *cobra.Command, name, action string, input []byte, format string) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	var made struct {
		Name string `json:"name"`
		Key  string `json:"signing_key,omitempty"`
	}
	if err := cli.Request(cli.IdempotentContext(c), cluster, "write", webhooksPath+"/"+name+action, json.RawMessage(input), &made); err != nil {
		return err
	}
	if format == "slack" {
		return cli.Show(c, made, cli.Linef("Saved the webhook %s. Run `conclave webhook test %[1]s` to send a message.", advice.Quote(made.Name)))
	}
	if made.Key == "" {
		return cli.Show(c, made, cli.Linef("Updated the webhook %s. Its signing key is unchanged.", made.Name))
	}
	return cli.Show(c, made, cli.Sections{cli.Facts{{"Webhook", made.Name}, {"Signing key", made.Key}}, cli.Line("Configure the receiver with this key now. It is not shown again.")})
}

func webhookList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List webhooks and their undelivered events", Args: cli.Positional(),
		Example: "  conclave webhook list",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			all, err := listWebhooks(c, cluster)
			if err != nil {
				return err
			}
			if len(all) == 0 {
				return cli.Show(c, all, cli.Line("No webhooks found. Run `conclave webhook create` to add one."))
			}
			t := cli.NewTable("NAME", "URL", "EVENTS", "WAITING", "LOST", "FAILURE")
			for _, v := range all {
				t.Add(v.Name, v.URL, strings.Join(v.Events, ", "), cli.FormatNonZero(v.Waiting), cli.FormatNonZero(v.Dropped+v.GivenUp), v.problem())
			}
			return cli.Show(c, all, t)
		}),
	}
}

func listWebhooks(c *cobra.Command, cluster *client.Client) ([]webhookView, error) {
	all := []webhookView{}
	output, err := cluster.Call(c.Context(), "list", webhooksPath, nil)
	if err != nil {
		return nil, err
	}
	var names struct{ Keys []string }
	if err := json.Unmarshal(output, &names); err != nil {
		return nil, err
	}
	for _, name := range names.Keys {
		output, err := cluster.Call(c.Context(), "read", webhooksPath+"/"+name, nil)
		if errors.Is(err, client.ErrNotFound) {
			continue // deleted meanwhile
		}
		if err != nil {
			return nil, err
		}
		var v webhookView
		if err := json.Unmarshal(output, &v); err != nil {
			return nil, fmt.Errorf("the webhook %s: %w", cli.Printable(name), err)
		}
		all = append(all, v)
	}
	return all, nil
}

func webhookTest() *cobra.Command {
	return &cobra.Command{
		Use: "test NAME", Short: "Send a test event to a webhook", Args: cli.Positional("NAME"),
		Long: `Send a webhook.test event to a webhook. If the receiver accepts it, pending
events are retried immediately.`,
		Example: "  conclave webhook test ops",
		RunE: func(c *cobra.Command, args []string) error {
			var answer struct {
				Status int `json:"status"`
			}
			if err := cli.Call(c, "write", webhooksPath+"/"+args[0]+"/test", nil, &answer); err != nil {
				return err
			}
			return cli.Show(c, answer, cli.Linef("The webhook %s accepted the event with status %d.", cli.Printable(args[0]), answer.Status))
		},
	}
}

func webhookResume() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "resume NAME", Short: "Resume a webhook that a break-glass order suspended", Args: cli.Positional("NAME"),
		Long: `Resume a webhook that a break-glass order suspended. The webhook receives its
pending events, and secret values if a rotation policy names it.`,
		Example: "  conclave webhook resume ops",
		RunE: func(c *cobra.Command, args []string) error {
			var v webhookView
			if err := cli.Call(c, "read", webhooksPath+"/"+args[0], nil, &v); err != nil {
				return err
			}
			if len(v.SuspendedBy) > 0 {
				if err := cli.Confirm(c, "This resumes requests to %s, last set by %s.", cli.Printable(v.URL), cli.Printable(cmp.Or(v.WrittenBy, "an unknown caller"))); err != nil {
					return err
				}
			}
			if err := cli.Call(c, "write", webhooksPath+"/"+args[0]+"/resume", nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"name": args[0]}, cli.Linef("Resumed the webhook %s.", cli.Printable(args[0])))
		},
	})
}

func webhookDelete() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "delete NAME", Short: "Delete a webhook and its pending events", Args: cli.Positional("NAME"),
		Example: "  conclave webhook delete ops",
		RunE: func(c *cobra.Command, args []string) error {
			if err := cli.Confirm(c, "This deletes the webhook %s and discards its pending events.", cli.Printable(args[0])); err != nil {
				return err
			}
			if err := cli.Call(c, "delete", webhooksPath+"/"+args[0], nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"name": args[0]}, cli.Linef("Deleted the webhook %s.", cli.Printable(args[0])))
		},
	})
}
