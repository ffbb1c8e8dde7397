package engines

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

// showRotationPolicy shows a policy with the field names and units in which it is written.
func showRotationPolicy(c *cobra.Command, output json.RawMessage) error {
	var p conclavev1.RotationPolicy
	var data cli.Object
	if err := cmp.Or(protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(output, &p), json.Unmarshal(output, &data)); err != nil {
		return err
	}
	window := durationsText(p.WindowSeconds)
	if p.Schedule != "" {
		window = cmp.Or(window, "1h (default)")
	}
	t := cli.NewTable("FIELD", "VALUE")
	for _, field := range (cli.Facts{
		{"name", p.Name},
		{"path", p.Path},
		{"class", p.Class},
		{"owner", p.Owner},
		{"environment", p.Environment},
		{"sensitivity", p.Sensitivity},
		{"max_age", durationsText(p.MaxAgeSeconds)},
		{"renew_before", durationsText(p.RenewBeforeSeconds)},
		{"schedule", p.Schedule},
		{"window", window},
		{"grace", cmp.Or(durationsText(p.GraceSeconds), "1d (default)")},
		{"alerts", cmp.Or(durationsText(p.AlertsSeconds...), "30d,7d,1d (default)")},
		{"rotator", cmp.Or(p.Rotator, "none (manual rotation)")},
		{"password_policy", p.PasswordPolicy},
		{"webhook", p.Webhook},
		{"paused", fmt.Sprint(p.Paused)},
		{"written_by", p.GetWrittenBy()},
		{"suspended", p.GetSuspended()},
	}) {
		if field[1] != "" {
			t.Add(field[:]...)
		}
	}
	return cli.Show(c, data, t)
}

// policyRow is a policy in the list of policies.
func policyRow(p *conclavev1.RotationPolicy) []string {
	var selects []string
	for _, field := range (cli.Facts{{"", p.Path}, {"class=", p.Class}, {"owner=", p.Owner}, {"environment=", p.Environment}, {"sensitivity=", p.Sensitivity}}) {
		if field[1] != "" {
			selects = append(selects, field[0]+field[1])
		}
	}
	state := "active"
	if p.Suspended != nil {
		state = "suspended"
	} else if p.Paused {
		state = "paused"
	}
	rotator := strings.TrimSpace(cmp.Or(p.Rotator, "manual") + " " + p.Webhook)
	return []string{p.Name, cmp.Or(strings.Join(selects, " "), "everything"), durationsText(p.MaxAgeSeconds), durationsText(p.RenewBeforeSeconds), rotator, state}
}

// durationsText lists durations that are given in seconds, and omits zeros.
func durationsText(seconds ...uint64) string {
	var texts []string
	for _, n := range seconds {
		if n != 0 {
			texts = append(texts, span.String(time.Duration(n)*time.Second))
		}
	}
	return strings.Join(texts, ",")
}
