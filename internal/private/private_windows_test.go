package private

import (
	"testing"
	"unsafe"

	"golang.org/x/sys/windows"
)

// othersOf leaves out the system account.
func othersOf(t *testing.T, name string) (others string) {
	self, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		t.Fatal(err)
	}
	descriptor, err := windows.GetNamedSecurityInfo(name, windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION)
	if err != nil {
		t.Fatal(err)
	}
	acl, _, err := descriptor.DACL()
	if err != nil || acl == nil {
		t.Fatalf("%s has no ACL: %v", name, err)
	}
	for i := range uint32(acl.AceCount) {
		var entry *windows.ACCESS_ALLOWED_ACE
		if err := windows.GetAce(acl, i, &entry); err != nil {
			t.Fatal(err)
		}
		sid := (*windows.SID)(unsafe.Pointer(&entry.SidStart))
		if entry.Header.AceType == windows.ACCESS_ALLOWED_ACE_TYPE && !sid.Equals(self.User.Sid) && !sid.IsWellKnown(windows.WinLocalSystemSid) {
			others += sid.String() + " "
		}
	}
	return others
}
