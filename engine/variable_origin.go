package engine

import "time"

// VariableOrigin says where the current value of a variable comes from. For a reference, that is
// its text, and not its targets.
type VariableOrigin struct {
	// Version and Written are those of the last change, and zero like its writer if it is unknown.
	Version        uint32
	Written        time.Time
	Writer, Entity string
	// FirstVersion and FirstWritten say when the value, or the password in it, first appeared under
	// any name. If Uncertain is set, versions before FirstVersion may have had it too.
	FirstVersion uint32
	FirstWritten time.Time
	Uncertain    bool
	// Writers are all known writers of the value.
	Writers []VariableWriter
}

// VariableWriter is the writer of a version. Versions from before storage format 5 have no Entity.
type VariableWriter struct{ Name, Entity string }

// Writes is the result of Values.Writes.
type Writes struct {
	// All can also have writes that changed nothing.
	All []VersionWrite
	// Pruned says that some versions are not retained.
	Pruned bool
}

// VersionWrite is one author of a version.
type VersionWrite struct {
	VariableWriter
	At time.Time
}

// VariableSpan is a run of versions in which a variable had one value. Some may be gone.
type VariableSpan struct {
	Name        string
	First, Last uint32
	// IsLogged says that each write was logged. Otherwise, a version that is gone can have
	// differed.
	IsLogged bool
	// Origin is the first version with the value, or the password in it, under any name. It is 0 if
	// that is unknown. Made is when the value first appeared, also in another secret.
	Origin uint32
	Made   time.Time
	// Writers wrote version First at the time Written. Unless IsChange is set, the value can be
	// older, and they may not know it.
	Writers  []VariableWriter
	Written  time.Time
	IsChange bool
}

// Attribution says how a change of variables came about.
type Attribution struct {
	// Proposer is set if the caller applies a proposal as its reviewer.
	Proposer VariableWriter
	// Restored is the version from which a rollback takes its values.
	Restored uint32
}
