package events

var breakglass = []Type{
	orderEvent("proposed", "A break-glass order was proposed and needs approval."),
	orderEvent("approved", "An approver signed a break-glass order."),
	orderEvent("approval_void", "An approval of a break-glass order became invalid. The approver's certificate was revoked or disabled, or the approver was removed."),
	orderEvent("withdrawn", "A break-glass order was withdrawn."),
	orderEvent("expired", "A break-glass order expired without enough approvals."),
	orderEvent("emergency", "One approver activated a break-glass order alone."),
	orderEvent("activated", "A break-glass order took effect."),
	orderEvent("claimed", "A token for emergency access was issued."),
	orderEvent("access_ended", "Emergency access ended. The secrets that its token read are rotated next."),
	orderEvent("collected", "A break-glass order determined its final targets."),
	orderEvent("revoked", "A break-glass order removed the selected tokens and certificates."),
	orderEvent("sealed", "A break-glass order sealed the cluster. The event is delivered after the unseal."),
	orderEvent("residual", "A break-glass order has targets that may still work. No other target is in progress."),
	orderEvent("accepted", "An approver accepted the residual targets of a break-glass order."),
	orderEvent("done", "A break-glass order finished. The detail counts the targets that failed or need manual action, and names the nodes that have not confirmed the order."),
	orderEvent("resumed", "An operator retried the failed and manual targets of a break-glass order."),
	orderEvent("undone", "The restrictions of a break-glass order were lifted."),
	orderEvent("reported", "The cluster signed the report of a break-glass drill."),
}

func orderEvent(name, meaning string) Type {
	return Type{Name: "breakglass." + name, Meaning: meaning, Urgent: true, Fields: []Field{
		{Name: "incident", Meaning: "The incident ID of the order."},
		{Name: "summary", Meaning: "The actions and the selector of the order."},
		{Name: "detail", Meaning: "The text of the event in the order's timeline, such as who approved."},
		{Name: "order", Meaning: "The ID of the order."},
		{Name: "drill", Meaning: "`true` if the order belongs to a drill, and otherwise `false`."},
	}}
}
