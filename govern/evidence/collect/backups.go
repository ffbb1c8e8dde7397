package collect

import (
	"fmt"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/journal"
)

var backupsItem = definition{"backups", "Backups", (*item).backups, []criterion{
	{
		text:  "Snapshots are scheduled often enough, and the schedule works.",
		check: (*item).checkSchedule,
	},
	{
		text:  "A restore was rehearsed recently.",
		check: (*item).checkRehearsals,
	},
}}

func (it *item) listSnapshots() {
	t := it.table("snapshots", "Snapshots that are kept", "name", "created", "bytes", "location", "node", "expires")
	for _, a := range read[*conclavev1.BackupArchives](it, "", "sys/snapshots/archives", nil).GetArchives() {
		t.Add(a.Name, stamp(a.Created), fmt.Sprint(a.Size), a.Location, a.Node, stamp(a.Expires))
	}
}

func (it *item) checkRehearsals() int {
	t := it.table("rehearsals", "Restore rehearsals, as their operators reported them", "time", "operator", "snapshot", "result")
	var last time.Time
	for _, e := range it.journal("", journal.Rehearsal, time.Time{}) {
		t.Add(unixStamp(e.Time), e.By, e.Object, e.Detail)
		last = time.Unix(e.Time, 0)
	}
	if limit := it.want.RehearsalIntervalSeconds; it.olderThan(last, limit) {
		it.violation("", "restore rehearsal", "No rehearsal was recorded within "+duration(limit)+".", "operator snapshot rehearse --record")
	}
	return t.Len()
}

func (it *item) backups() {
	it.notCovered("Snapshots that were saved manually, and whether the listed ones are still at their location.")
}

func (it *item) checkSchedule() int {
	defer it.listSnapshots()
	const at = "sys/snapshots/schedule"
	limit := it.want.BackupIntervalSeconds
	set, show := "operator snapshot schedule set --every "+duration(limit)+" --dir DIRECTORY", "operator snapshot schedule show"
	s, absent := readOptional[*conclavev1.BackupStatus](it, at)
	if absent {
		it.violation("", at, "No snapshots are scheduled.", set)
	}
	if s == nil {
		return 0
	}
	every := s.Schedule.IntervalSeconds
	it.table("schedule", "Schedule", "interval", "keep", "newest", "weaknesses").
		Add(duration(every), fmt.Sprint(s.Schedule.Keep), stamp(s.Newest.GetCreated()), strings.Join(s.Advice, "; "))
	switch {
	case every > limit:
		it.violation("", at, fmt.Sprintf("A snapshot is saved every %s, and the limit is %s.", duration(every), duration(limit)), set)
	case s.Paused, s.Failure != "":
		it.violation("", at, "The schedule is paused, or its last attempt failed.", show)
	case it.olderThan(timeOf(s.Newest.GetCreated()), 2*every):
		it.violation("", at, "No snapshot has succeeded within two intervals.", show)
	}
	return 1
}
