package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/web/internal/view"
)

const codePage = "sign-in/code"

type mfaRequirement struct {
	ID          string                               `json:"mfa_request_id"`
	Constraints map[string]struct{ Any []mfaMethod } `json:"mfa_constraints"`
}

type mfaMethod struct {
	ID, Name   string
	MustEnroll bool `json:"self_enrollment_enabled"`
}

// methods has one for each constraint. The server lists an enrolled method first.
func (m *mfaRequirement) methods() (all []mfaMethod) {
	for _, name := range slices.Sorted(maps.Keys(m.Constraints)) {
		if choices := m.Constraints[name].Any; len(choices) > 0 && !slices.Contains(all, choices[0]) {
			all = append(all, choices[0])
		}
	}
	return all
}

func (n *node) codePage(r *request) (*view.Page, error) {
	var a attempt
	if err := n.load(r, attemptCookie, &a); err != nil || a.MFA == nil {
		return nil, cmp.Or[error](err, errNoSession)
	}
	r.namespace = a.Namespace
	card, codes := view.NewCard(""), fields{}
	form := &view.Form{Buttons: []view.Submit{{Text: "Verify", Do: "verify"}}, Cancel: link("sign-in", "next", a.Next)}
	for i, m := range a.MFA.methods() {
		name := fmt.Sprint("code", i)
		codes[m.ID] = []string{r.field(name)}
		form.Fields = append(form.Fields, view.Field{
			Control: view.Password, Name: name, Label: "One-time code", Help: m.Name, Autocomplete: "one-time-code", Required: true, Focus: i == 0,
		})
		if m.MustEnroll {
			card.Add(r.enrollment(a.MFA.ID, m)...)
		}
	}
	if r.action() == "verify" {
		r.submit(form, func() error {
			return n.logIn(r, a, "sys/mfa/validate", fields{"mfa_request_id": a.MFA.ID, "mfa_payload": codes})
		})
	}
	return &view.Page{Title: "Second factor", Lead: "Enter the code from your authenticator app.", Blocks: []view.Block{card.Add(form)}}, nil
}

func (r *request) enrollment(id string, m mfaMethod) []view.Block {
	if r.action() != "enroll" {
		return []view.Block{view.Notice{Tone: view.Neutral, Text: "You have no authenticator app yet.", Actions: view.Cell{view.Post("Set one up", codePage, "enroll")}}}
	}
	key, err := call[struct{ URL, Barcode string }](r, "write", "identity/mfa/method/totp/self-enroll", fields{"mfa_request_id": id, "mfa_method_id": m.ID})
	if err != nil {
		return []view.Block{problem(err)}
	}
	return authenticatorSetup(key.URL, key.Barcode)
}
