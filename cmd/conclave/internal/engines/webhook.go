package engines

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const webhooksPath = "sys/webhooks"

// WebhookCommand returns "conclave webhook".
func WebhookCommand() *cobra.Command {
	c := cli.Group("webhook", "Manage webhooks", webhookCreate(), webhookList(), webhookTest(), webhookRotate(), webhookDelete())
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
	CA            string   `json:"ca,omitempty"`
	AllowLoopback bool     `json:"allow_loopback,omitempty"`
	Waiting       uint64   `json:"waiting,omitempty"`
	Failure       string   `json:"failure,omitempty"`
	Next          string   `json:"next,omitempty"`
	Dropped       uint64   `json:"dropped,omitempty"`
	GivenUp       uint64   `json:"given_up,omitempty"`
}

var events = []string{
	"secret.expiring", "secret.expired", "rotation.due", "rotation.overdue", "rotation.begun", "rotation.promoted",
	"rotation.finished", "rotation.failed", "rotation.waiting", "rotation.stragglers",
}

func webhookCreate() *cobra.Command {
	var v webhookView
	var caFile string
	c := &cobra.Command{
		Use: "create NAME URL", Short: "Create a webhook or replace its settings", Args: cli.Positional("NAME", "URL"),
		Long: `Create a webhook or replace its settings. The signing key is shown only once,
when the webhook is created.`,
		Example: `  conclave webhook create ops https://hooks.example.com/conclave --event 'rotation.*' --event secret.expiring
  conclave webhook create rotator https://rotate.example.com/ --ca internal-ca.crt       # a rotator; receives no events`,
		RunE: func(c *cobra.Command, args []string) error {
			v.URL = args[1]
			for _, pattern := range v.Events {
				if prefix, many := strings.CutSuffix(pattern, "*"); !slices.ContainsFunc(events, func(e string) bool { return e == pattern || many && strings.HasPrefix(e, prefix) }) {
					c.PrintErrf("Warning: unknown event %s. Known events: %s.\n", cli.Printable(pattern), strings.Join(events, ", "))
				}
			}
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
			return showWebhookKey(c, args[0], "", input)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&v.Events, "event", []string{}, "`event` to subscribe to, a prefix such as \"rotation.*\", or \"*\" for all")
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
		RunE:    func(c *cobra.Command, args []string) error { return showWebhookKey(c, args[0], "/rotate-key", nil) },
	})
}

// showWebhookKey writes to a path of a webhook that answers with its key.
func showWebhookKey(c *cobra.Command, name, action string, input []byte) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	r, err := cluster.Generic().Call(cli.IdempotentContext(c), &conclavev1.CallRequest{Verb: "write", Path: webhooksPath + "/" + name + action, Input: input})
	if err != nil {
		return err
	}
	var made struct {
		Name string `json:"name"`
		Key  string `json:"signing_key,omitempty"`
	}
	if err := json.Unmarshal(r.GetOutput(), &made); err != nil {
		return err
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
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			all, err := listWebhooks(c, cluster)
			if err != nil {
				return err
			}
			if len(all) == 0 {
				return cli.Show(c, all, cli.Line("No webhooks found. Run `conclave webhook create` to add one."))
			}
			t := cli.NewTable("NAME", "URL", "EVENTS", "WAITING", "LOST", "FAILURE")
			for _, v := range all {
				t.Add(v.Name, v.URL, strings.Join(v.Events, ", "), cli.FormatNonZero(v.Waiting), cli.FormatNonZero(v.Dropped+v.GivenUp), v.Failure)
			}
			return cli.Show(c, all, t)
		},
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
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "write", webhooksPath+"/"+args[0]+"/test", nil)
			if err != nil {
				return err
			}
			var answer struct {
				Status int `json:"status"`
			}
			if err := json.Unmarshal(output, &answer); err != nil {
				return err
			}
			return cli.Show(c, answer, cli.Linef("The webhook %s accepted the event with status %d.", cli.Printable(args[0]), answer.Status))
		},
	}
}

func webhookDelete() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "delete NAME", Short: "Delete a webhook and its pending events", Args: cli.Positional("NAME"),
		Example: "  conclave webhook delete ops",
		RunE: func(c *cobra.Command, args []string) error {
			if err := cli.Confirm(c, "This deletes the webhook %s and discards its pending events.", cli.Printable(args[0])); err != nil {
				return err
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "delete", webhooksPath+"/"+args[0], nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"name": args[0]}, cli.Linef("Deleted the webhook %s.", cli.Printable(args[0])))
		},
	})
}
