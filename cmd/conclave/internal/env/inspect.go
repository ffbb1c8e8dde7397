package env

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func inspectCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "inspect NAME", Short: "Show where a variable is stored, used and copied", Args: cli.Positional("NAME"),
		Long: `Show where a variable is stored, used and copied, who has read it, which programs
still have an earlier value, and its history. No value is printed, but you must
be able to read the environment.`,
		Example: "  conclave env inspect STRIPE_KEY --env prod",
	}
	return onEachTarget(c, project.ToRead, func(t *target, args []string) error {
		if args[0] == "" || strings.ContainsAny(args[0], "=/") { // a value must not reach the audit log in a path
			return cli.Usagef("specify only the name of a variable; see `%s`", t.suggest().Command("env list"))
		}
		t.announce()
		d, err := cli.CallRoute(c, "read", t.route()+"/variables/"+args[0], new(conclavev1.Nothing), new(conclavev1.VariableDetails))
		if err != nil {
			return err
		}
		text := cli.Sections{t.detailFacts(d), historyTable(d.History, args[0]).Or(cli.Facts{})}
		for i, line := range d.Omitted {
			d.Omitted[i] = cli.Printable(line)
		}
		notCovered := slices.Clone(d.Omitted)
		if d.Variable.GetKind() == "credential" {
			notCovered = append(notCovered, "Copies in earlier versions were not searched; `"+t.suggest().Command("env leaked %s --dry-run", args[0])+"` finds them.")
		}
		return cli.ShowMessage(c, d, append(text, cli.Advicef(c, "%s", cli.InTeamWords(t.c, strings.Join(notCovered, "\n")))))
	})
}

func (t *target) route() string { return "sys/variables/" + t.Service + "/" + t.Environment }

func daysSince(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return fmt.Sprintf("%dd", max(time.Since(t.AsTime()), 0)/(24*time.Hour))
}

func (t *target) detailFacts(d *conclavev1.VariableDetails) cli.Facts {
	v := d.Variable
	facts := cli.Facts{{"Name", v.Name}, {"Kind", v.GetKind()}, {"Age", daysSince(v.Oldest)}, {"Status", v.GetStatus()}, {"Problem", v.GetProblem()}, {"Note", v.GetNote()}}
	add := func(label, text, remark string) {
		if remark != "" {
			text += " (" + remark + ")"
		}
		facts = append(facts, [2]string{label, text})
	}
	if m := d.Leaked; m != nil {
		add("Marked", cli.FormatTime(m.Time.AsTime())+" by "+m.By, m.Incident)
	}
	for _, p := range d.Sources {
		if slices.Contains(strings.Split(v.GetFrom(), ", "), p.Path) {
			add("Issued by", t.placeName(p), "")
		} else {
			add("Stored in", t.placeName(p), p.Status)
		}
	}
	add("Used by", reference.Services(d.Users, int(d.HiddenUsers)), "")
	for _, p := range d.Copies {
		add("Copy", t.placeName(p), map[bool]string{true: "can be a coincidence"}[p.Guessable])
	}
	for _, r := range d.Readers {
		if r.State == "wrote" {
			add("Written by", cmp.Or(r.GetPerson(), r.Name), map[bool]string{true: "uncertain"}[r.Uncertain])
		} else {
			add("Read by", cmp.Or(r.GetPerson(), r.Name), readerState(r))
		}
	}
	for _, r := range d.Outdated {
		add("Earlier value", cmp.Or(r.GetPerson(), r.Name), readerState(r))
	}
	return append(facts, scheduleFacts(d.Rotation)...)
}

func (t *target) placeName(p *conclavev1.VariablePlace) string {
	if p.Service == "" {
		return cli.InTeamWords(t.c, strings.TrimSuffix(p.Path+"#"+p.Field, "#"))
	}
	return fmt.Sprintf("%s (%s) %s", p.Service, p.Environment, p.Field)
}

func readerState(r *conclavev1.VariableReader) string {
	text := r.State + " " + cli.FormatTime(r.Last.AsTime())
	if r.State == "running" {
		text = "running on " + cmp.Or(r.Host, "an unknown host")
	}
	if r.Uncertain {
		text += "; uncertain"
	}
	return text
}
