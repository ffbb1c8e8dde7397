package findings

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
)

func timeOf(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return cli.FormatTime(t.AsTime())
}

// fileOf returns PATH:LINE.
func fileOf(p *conclavev1.FindingPlace) string {
	if p.GetLine() == 0 {
		return p.GetPath()
	}
	return fmt.Sprintf("%s:%d", p.Path, p.Line)
}

func placeOf(f *conclavev1.Finding) string {
	switch place := fileOf(f.Place); {
	case f.Place.GetCommit() != "":
		return fmt.Sprintf("%s@%.12s", place, f.Place.Commit)
	case f.Target != "" && f.Kind != "import":
		return f.Target + ":" + place
	default:
		return place
	}
}

func nameOf(m *conclavev1.FindingMatch) string {
	if m.TokenAccessor != "" {
		return "token " + m.TokenAccessor
	}
	return cmp.Or(m.Path, "(a removed mount)")
}

func leakOf(f *conclavev1.Finding) string {
	if f.Leak == "closed" && (f.Closure != nil || len(f.Matches) == 0) {
		return "stated closed"
	}
	return f.Leak
}

func listText(all *conclavev1.Findings) fmt.Stringer {
	t := cli.NewTable("ID", "STATE", "LEAK", "CLASS", "OWNER", "SOURCE", "PLACE", "MATCHES")
	for _, f := range all.Findings {
		matches := ""
		if len(f.Matches) > 0 {
			matches = nameOf(f.Matches[0])
		}
		if len(f.Matches) > 1 {
			matches += " and others"
		}
		place := placeOf(f)
		if f.Removed != nil && f.State != "gone" {
			place += " (removed)"
		}
		t.Add(f.Id, f.State, leakOf(f), f.Class, f.Owner, f.Source, place, matches)
	}
	text := cli.Sections{t.Or(cli.Line("No findings."))}
	if len(all.NotCovered) > 0 {
		text = append(text, cli.Line(strings.Join(all.NotCovered, "\n")))
	}
	return text
}

func findingText(c *cobra.Command, f *conclavev1.Finding) fmt.Stringer {
	facts := cli.Facts{
		{"Finding", f.Id},
		{"State", f.State},
		{"Leak", leakOf(f)},
		{"Class", f.Class},
		{"Owner", f.Owner},
		{"Source", f.Source},
		{"Place", placeOf(f)},
		{"Accounts", logins.Describe(f.Accounts)},
		{"Layer", f.Place.GetLayer()},
		{"Rule", f.Place.GetRule()},
		{"First seen", timeOf(f.FirstSeen)},
		{"Last seen", timeOf(f.LastSeen)},
		{"Removed", timeOf(f.Removed)},
	}
	if f.Place.GetWorldReadable() {
		facts = append(facts, [2]string{"Access", "readable by every user of the host"})
	}
	if a := f.Acceptance; a != nil {
		facts = append(facts, [2]string{"Acceptance", a.Reason}, [2]string{"Until", timeOf(a.Expires)},
			[2]string{"Requested by", a.RequestedBy}, [2]string{"Approved by", cmp.Or(a.ApprovedBy, "nobody yet")})
	}
	if x := f.Closure; x != nil {
		facts = append(facts, [2]string{"Stated dead", x.Reason}, [2]string{"Stated by", x.ClosedBy}, [2]string{"Stated at", timeOf(x.Time)})
	}
	text := cli.Sections{slices.DeleteFunc(facts, func(fact [2]string) bool { return fact[1] == "" })}
	if len(f.Matches) > 0 {
		t := cli.NewTable("MATCH", "FIELD", "VERSION", "STATE")
		for _, m := range f.Matches {
			state := "outdated"
			if m.Live {
				state = "live"
			}
			t.Add(nameOf(m), m.Field, cli.FormatNonZero(m.Version), state)
		}
		text = append(text, t)
	}
	if lines := nextStep(c, f); len(lines) > 0 {
		text = append(text, cli.Line(strings.Join(lines, "\n")))
	}
	return text
}

// nextStep returns the next step for a finding.
func nextStep(c *cobra.Command, f *conclavev1.Finding) (lines []string) {
	command := func(text string) { lines = append(lines, "  "+cli.CommandLine(c, text)) }
	if f.Leak == "closed" && f.Closure != nil {
		return []string{"This is a statement, not a verification. It is void if a credential has the value, even one that you may not see."}
	}
	for _, m := range f.Matches {
		if len(m.ReplacedAt) > 0 {
			lines = append(lines, cli.Printable("The value was replaced for "+logins.Describe(m.ReplacedAt)+"."))
		}
	}
	if len(f.OpenAccounts) > 0 {
		lines = append(lines, cli.Printable("It may still work for "+logins.Describe(f.OpenAccounts)+"."))
	} else if len(f.Accounts) == 0 && lines != nil {
		lines = append(lines, "No account is known for this copy. Check whether another server accepts the value.")
	}
	switch f.State {
	case "live":
		lines = append(lines, "The value is in use. Removing the copy does not close the leak. Replace the value:")
		for _, m := range f.Matches {
			switch {
			case !m.Live:
			case m.TokenAccessor != "":
				command("token revoke " + m.TokenAccessor)
			case m.KeyPair && strings.HasPrefix(m.Path, "sys/certificates/"):
				command("operator cert revoke " + path.Base(m.Path))
			case m.KeyPair:
				lines = append(lines, "  Revoke "+quote(m.Path)+", and replace it with a new key.")
			case m.ValidElsewhere:
				lines = append(lines, "  Replace "+quote(m.Path)+" at its issuer, and store the new value. See 'conclave adopt --help'.")
			default:
				command("rotation now " + quote(m.Path) + " --compromised")
			}
		}
		if f.MoreMatches {
			lines = append(lines, "More credentials have the value. They are listed after these are replaced.")
		}
	case "outdated":
		lines = append(lines, "The value was replaced in Conclave. If you replaced it manually, check that its issuer has revoked it. Then remove the copy.")
	case "unmanaged":
		lines = append(lines, "No compared credential in this namespace has the value.")
		if f.Kind == "files" || f.Kind == "host" {
			lines[0] += " To store it, run this where the file is:"
			command("scan adopt " + quote(fileOf(f.Place)) + " MOUNT/PATH --owner " + quote(f.Owner))
		}
	case "open":
		lines = append(lines, "The value was not compared yet, the report had no value, or you may not know the result.")
	}
	if f.NotCompared != "" {
		lines = append(lines, f.NotCompared)
	}
	if f.Leak != "closed" && f.State != "live" && f.State != "accepted" {
		lines = append(lines, "Removing the copy does not close the leak. When the issuer has revoked the value, run:")
		command("findings close " + f.Id + " --reason TEXT")
	}
	return lines
}

// quote makes a reporter's text one argument for a shell, which no command takes for a flag.
func quote(text string) string {
	if strings.HasPrefix(text, "-") {
		text = "./" + text
	}
	return advice.Quote(text)
}
