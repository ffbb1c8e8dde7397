package lifecycle_test

import (
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// lines has "<NAME action before>after origin>" and the warnings of each entry. ? is hidden.
func lines(v *conclavev1.VariableChanges) (text string) {
	shown := func(value *string) string {
		if value == nil {
			return "?"
		}
		return *value
	}
	for _, e := range v.GetView().GetEntries() {
		text += fmt.Sprintf("<%s %s %s>%s %s>", e.Name, e.Action, shown(e.Before), shown(e.After), e.Origin)
		for _, w := range e.Warnings {
			text += fmt.Sprintf(" %s %s: %s;", e.Name, w.Kind, w.Text)
		}
	}
	return text
}

func (s service) view(environment, fields string) string {
	s.Helper()
	in := &conclavev1.CallRequest{Input: []byte(`{"dry_run": true, "describe": true, ` + fields + `}`)}
	return lines(s.Must(engine.Write, environment, in).(*conclavev1.VariableChanges))
}

func (s service) historyView(environment, name string) (text string) {
	s.Helper()
	for _, v := range s.Must(engine.Read, environment+"/history", &conclavev1.VariableHistoryRequest{Variable: name, Describe: true}).(*conclavev1.VariableHistory).Versions {
		text += fmt.Sprintf("%d from %d by %q: %s\n", v.Version, v.GetRestoredVersion(), v.GetProposedBy(), lines(v))
	}
	return text
}

func TestViewShowsSettingsAndWarns(t *testing.T) {
	s := newService(t)
	s.store(dev, "KEY", "example")
	s.store(prod, "PORT", "1")
	s.expect(s.view(dev, `"set": [{"name": "PORT", "value": "2"}, {"name": "KEY"}]`), "<PORT change 1>2 >", "<KEY change ?> >", "KEY empty:")
	s.expect(s.view(prod, `"from": "dev", "promote": "KEY,PORT"`), "<KEY add ?>? dev>", "<PORT unchanged 1>1 dev>")
	s.expect(s.view(dev, `"unset": "KEY,PORT", "base_version": 1`), "=<KEY remove ?>? > KEY conflict: was changed by somebody else meanwhile;<PORT remove 1>? >")
	s.expect(s.view(dev, setURL[1:len(setURL)-1]), "URL grants:", "includes secret/web/shared/dev/db#password")
	s.Write(dev, `{"set": [{"name": "URL", "reference": true, "value": "%s"}]}`, "redis://:"+"inlined@cache:${PORT}/${KEY}")
	s.expect(s.view(dev, `"set": [{"name": "PORT", "value": "2"}]`), "PORT used-by: is used by URL=", "the credential KEY", "a credential in its text", "!inlined")
	s.expect(s.view(dev, `"set": [{"name": "URL", "value": "x"}]`), "URL replaces-reference:", "!inlined")
	s.Write(dev+"/leaked", `{"names": ["KEY"]}`)
	s.expect(s.Write(dev, `{"set": [{"name": "KEY"}]}`), "changed:[KEY]", "!view:")
	s.expect(s.view(dev, `"restore": "KEY"`), "<KEY change >? version ", "KEY leaked:")
	s.expect(s.Op(engine.Read, dev, ""), "empty:true")
}

func TestHistoryViewHidesDeclaredAndDeletedValues(t *testing.T) {
	s := newService(t)
	s.store(dev, "PORT", "2")
	s.store(dev, "DOOR", "4711")
	s.Write(dev+"/annotate", `{"variable": "DOOR", "declared": "credential"}`)
	s.expect(s.view(prod, `"from": "dev", "promote": "DOOR"`), "<DOOR add ?>? dev>")
	s.Write(dev, `{"rollback": 1}`)
	s.expect(s.historyView(dev, ""), `4 from 1 by "": <DOOR remove ?>? ><PORT change 2>1 >`, "!4711")
	s.expect(s.historyView(dev, "PORT"), "<PORT change 1>2 >", "<PORT add ?>1 >", "!DOOR")
	s.Write("secret/delete/web/orders/dev/config", `{"versions": [2, 3]}`)
	s.expect(s.historyView(dev, "")+s.historyView(dev, "PORT"), "<PORT change ?>1 >", "<PORT change 1>? >", "!2>", "!>2")
}
