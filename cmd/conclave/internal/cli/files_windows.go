package cli

import "os"

// giveTo leaves the new file with its ACL, which admits only the current user.
func giveTo(*os.File, os.FileInfo) {}
