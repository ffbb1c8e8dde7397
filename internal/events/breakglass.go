package events

var breakglass []Type
