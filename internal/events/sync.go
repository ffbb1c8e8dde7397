package events

var syncs = []Type{
	{Name: "sync.drifted", Meaning: "A synced copy was changed or deleted in its store.", Fields: []Field{
		{Name: "sync", Meaning: "The name of the sync."},
		{Name: "path", Meaning: "The path of the secret."},
		{Name: "copy", Meaning: "The name and location of the copy."},
		{Name: "reason", Meaning: "What happened to the copy."},
	}},
}
