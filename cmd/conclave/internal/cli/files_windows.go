package cli

import "os"

// giveTo leaves a new file to its folder, which says who may read it.
func giveTo(*os.File, os.FileInfo) {}
