//go:build linux

package web_test

import "testing"

// A lower role with an expiry left the old role, and the last admin could lock the team out.
func TestConsoleChangesARole(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1).withShop()
	ada := w.signIn("ada")
	ada.get("members").follow("Change ben").submit("Set role", "role", "viewer", "for", "14d").shows("ben is now viewer in dev for 14d").hides("Remains")
	w.signIn("ben").get("services/variable?service=web/shop&env=dev").shows("You cannot save")
	ada.get("members").follow("Change ben").submit("Set role", "role", "developer", "for", "").shows("ben is now developer in dev. The limits stay: dev until", "expires in 14d")

	ada.get("members").follow("Change ada").submit("Set role", "role", "viewer").shows("without an admin")
	ada.get("members").follow("Remove ada").submit("Remove member").shows("without an admin")
}

// The report was the response to the form, so going back to it showed the form.
func TestRemovalReportHasAnAddress(t *testing.T) {
	t.Parallel()
	ada := newWorld(t, 1).withShop().signIn("ada")
	const report = "services/team/report?team=web&member=ben"
	ada.get(report).shows("Can still read", "developer in dev")
	ada.get("members").follow("Remove ben").submit("Remove member").shows("Removed 1 role", "Report on", "Replaced values leave this page")
	ada.get(report).shows("Report on", "What remains").hides("Can still read")
}
