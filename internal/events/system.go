package events

var alarmFields = []Field{
	{Name: "alarm", Meaning: "The ID of the alarm, as in `conclave operator status -o json`."},
	{Name: "node", Meaning: "The node that reported the alarm."},
	{Name: "message", Meaning: "The text of the alarm when it was raised."},
}

var system = []Type{
	{Name: "alarm.raised", Meaning: "An alarm was raised. Sent only in the root namespace.", Fields: alarmFields, Urgent: true},
	{Name: "alarm.cleared", Meaning: "An alarm was cleared. No node has reported it for 15 seconds.", Fields: alarmFields, Urgent: true},
	{Name: "node.joined", Meaning: "A pod joined the cluster by the join rule, and receives the root key. Sent only in the root namespace.", Urgent: true, Fields: []Field{
		{Name: "node", Meaning: "The ID of the node, which is the name of the pod."},
		{Name: "service_account", Meaning: "The Kubernetes namespace and service account of the pod."},
		{Name: "pod_uid", Meaning: "The UID of the pod."},
		{Name: "replaced", Meaning: "`true` if the pod replaced a member with the same ID, and otherwise `false`."},
		{Name: "remote", Meaning: "The address of the pod."},
	}},
	{Name: "node.retired", Meaning: "A node was removed because its StatefulSet was scaled down. Sent only in the root namespace.", Fields: []Field{
		{Name: "node", Meaning: "The ID of the node."},
	}},
	{Name: "webhook.test", Meaning: "This is a test event. `conclave webhook test` sends it to one webhook, regardless of its event patterns."},
}
