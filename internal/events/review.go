package events

var reviewFields = []Field{
	{Name: "review", Meaning: "The ID of the review, for `conclave access review show`."},
	{Name: "owner", Meaning: "The owner of the secrets."},
	{Name: "reviewers", Meaning: "The reviewers, separated by commas."},
	{Name: "due", Meaning: "When the review is due."},
}

var reviews = []Type{
	{Name: "review.started", Meaning: "An access review was started.", Fields: reviewFields},
	{Name: "review.overdue", Meaning: "An access review is overdue. Repeated daily.", Fields: reviewFields},
	{Name: "review.signed_off", Meaning: "An access review was signed off, and its removals took effect.", Fields: reviewFields},
	{Name: "review.canceled", Meaning: "An access review was canceled.", Fields: reviewFields},
}
