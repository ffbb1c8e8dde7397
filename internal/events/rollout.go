package events

// RolloutStopped is raised when a failure keeps new values from an app's other programs.
const RolloutStopped = "rollout.stopped"

var rollouts = []Type{{
	Name: RolloutStopped, Urgent: true,
	Meaning: "A program failed with new values, so the rollout has stopped. Programs that do not have the new values keep their previous ones.",
	Fields: []Field{
		{Name: "service", Meaning: "The service, as `OWNER/NAME`."},
		{Name: "environment", Meaning: "The environment."},
		{Name: "host", Meaning: "The machine or pod of the program."},
		{Name: "detail", Meaning: "What was observed, such as `exited with code 1`."},
		{Name: "versions", Meaning: "The failed versions, as `PATH=VERSION`, separated by commas."},
		{Name: "owner", Meaning: "The owner of the service, such as a team."},
	},
}}
