package events

var (
	evidencePack      = Field{Name: "pack", Meaning: "The ID of the pack, for `conclave evidence download`."}
	evidenceFramework = Field{Name: "framework", Meaning: "The name of the framework."}
)

var evidence = []Type{
	{Name: "evidence.created", Meaning: "An [evidence pack](../govern/evidence.md) was created, and can be signed off.", Fields: []Field{
		evidencePack, evidenceFramework,
		{Name: "by", Meaning: "The author of the pack or its schedule."},
		{Name: "unmet_items", Meaning: "The number of items that are not met or have no evidence."},
	}},
	{Name: "evidence.failed", Meaning: "A scheduled evidence pack could not be created. The leader tries again in an hour.", Fields: []Field{
		evidenceFramework, {Name: "cause", Meaning: "The error."},
	}},
	{Name: "evidence.signed_off", Meaning: "An evidence pack was signed off.", Fields: []Field{
		evidencePack, evidenceFramework, {Name: "by", Meaning: "The person who signed off."},
	}},
}
