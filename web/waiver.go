package web

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// waiverFields ask why a rule should not apply, and until when.
func waiverFields() []view.Field {
	return []view.Field{
		{Name: "reason", Label: "Reason", Required: true},
		{Name: "until", Label: "Until", Value: time.Now().UTC().AddDate(0, 0, 30).Format(time.DateOnly), Required: true, Help: "A date in UTC, as YYYY-MM-DD."},
	}
}

// requestWaiver writes the posted waiverFields to a path.
func (r *request) requestWaiver(path string) error {
	until, err := time.Parse(time.DateOnly, r.field("until"))
	if err != nil {
		return fault.New(fault.Invalid, "enter the date as YYYY-MM-DD")
	}
	return r.write(path, fields{"reason": r.field("reason"), "expires": until})
}

// waiver is an exception from a rotation policy, or the acceptance of a finding.
type waiver interface {
	GetReason() string
	GetExpires() *timestamppb.Timestamp
	GetRequestedBy() string
	GetApprovedBy() string
}

// waiverCard shows a waiver, which is deleted at one path and approved at another. The approval
// repeats what the page showed, so it fails if the request has changed since.
func (r *request) waiverCard(noun string, w waiver, path, approvalPath, command string) *view.Card {
	form := &view.Form{Fields: []view.Field{
		{Control: view.Hidden, Name: "reason", Value: w.GetReason()},
		{Control: view.Hidden, Name: "expires", Value: w.GetExpires().AsTime().Format(time.RFC3339Nano)},
	}}
	if w.GetApprovedBy() == "" {
		form.Command = command
		form.Buttons = []view.Submit{{Text: "Approve", Do: "approve", Denial: r.denial("update " + approvalPath)}}
	}
	form.Buttons = append(form.Buttons, view.Submit{Text: "Remove", Do: "remove", Secondary: true, Danger: true, Denial: r.denial("delete " + path)})
	facts := view.Facts{}.With("Reason", w.GetReason()).With("Until", view.Date(w.GetExpires())).
		With("Requested by", w.GetRequestedBy()).With("Approved by", cmp.Or(w.GetApprovedBy(), "Waiting for a second person"))
	return view.NewCard(capitalize(noun), facts, r.submit(form, func() error {
		switch r.action() {
		case "approve":
			return r.finish(r.write(approvalPath, fields{"reason": r.text("reason"), "expires": r.text("expires")}), r.here(), "Approved the %s.", noun)
		case "remove":
			return r.finish(r.delete(path), r.here(), "Removed the %s.", noun)
		}
		return fault.New(fault.Conflict, "somebody else has requested this %s in the meantime", noun)
	}))
}
