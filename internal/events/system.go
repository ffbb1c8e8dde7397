package events

var alarmFields = []Field{
	{Name: "alarm", Meaning: "The ID of the alarm, as in `conclave operator status -o json`."},
	{Name: "node", Meaning: "The node that reported the alarm."},
	{Name: "message", Meaning: "The text of the alarm when it was raised."},
}

var system = []Type{
	{Name: "alarm.raised", Meaning: "An alarm was raised. Sent only in the root namespace.", Fields: alarmFields, Urgent: true},
	{Name: "alarm.cleared", Meaning: "An alarm was cleared. No node has reported it for 15 seconds.", Fields: alarmFields, Urgent: true},
	{Name: "webhook.test", Meaning: "This is a test event. `conclave webhook test` sends it to one webhook, regardless of its event patterns."},
}
