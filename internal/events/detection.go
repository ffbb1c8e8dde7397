package events

import "slices"

var requestFields = []Field{
	{Name: "caller", Meaning: "The name of the caller, or its address if it is unauthenticated."},
	{Name: "path", Meaning: "The path of the request."},
	{Name: "in_namespace", Meaning: "The namespace of the request, unless it is the root namespace.", Optional: true},
	{Name: "remote", Meaning: "The address of the client.", Optional: true},
	{Name: "caller_id", Meaning: "The caller's token accessor, certificate serial number or other ID.", Optional: true},
	{Name: "entity_id", Meaning: "The ID of the caller's entity.", Optional: true},
	{Name: "request_id", Meaning: "The ID of the request, for `conclave audit search --request-id`."},
	{Name: "requested_at", Meaning: "The time of the request, in RFC 3339 format."},
	{Name: "node", Meaning: "The node that handled the request."},
}

var detection = []Type{
	{Name: "detection.root_token", Meaning: "A root token was used. Sent once an hour for each token, only in the root namespace.", Fields: requestFields, Urgent: true},
	{
		Name: "detection.denials", Meaning: "A caller was denied 20 times within a minute. Sent once in 10 minutes for each caller, with the last of these requests.",
		Fields: requestFields, Urgent: true,
	},
	{
		Name: "detection.first_read", Meaning: "An identity read a high-sensitivity secret for the first time.",
		Fields: slices.Concat(requestFields, []Field{{Name: "sensitivity", Meaning: "The secret's `sensitivity` label."}}),
	},
}
