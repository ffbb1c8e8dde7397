package events

var findingFields = []Field{
	{Name: "finding", Meaning: "The ID of the finding, for `conclave findings show`."},
	{Name: "class", Meaning: "The class of the secret that was found."},
	{Name: "state", Meaning: "The [state](../govern/findings.md#states) of the finding, such as `live` or `unmanaged`."},
}

const onlyWithSudo = " Sent only to a webhook whose author had `sudo` on `sys/findings`."

var findings = []Type{
	{Name: "finding.created", Meaning: "A scan found a new secret." + onlyWithSudo, Fields: findingFields, Restricted: true},
	{Name: "finding.changed", Meaning: "The state of a finding changed, or the copy of a live value was removed or found again." + onlyWithSudo, Fields: findingFields, Restricted: true},
}
