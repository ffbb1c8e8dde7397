package engine

import (
	"fmt"
	"iter"
)

const alarmPrefix = Private + "alarm/"

// AlarmPattern matches the records of SetAlarms, for Engine.Records.
const AlarmPattern = alarmPrefix + "*"

// SetAlarms replaces the alarms of a mount, which the leader reports with those of the cluster.
// Only Engine.Due may call it. A message holds no secret, and says what to do.
func SetAlarms(tx Tx, messages []string) {
	for path := range tx.Scan(alarmPrefix, "") {
		tx.Delete(path)
	}
	for i, message := range messages {
		tx.Put(fmt.Sprintf("%s%04d", alarmPrefix, i), &Record{Index: Index{Description: message}})
	}
}

// Alarms yields the messages of SetAlarms.
func Alarms(tx Tx) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, x := range tx.Scan(alarmPrefix, "") {
			if !yield(x.Description) {
				return
			}
		}
	}
}
