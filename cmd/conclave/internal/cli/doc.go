// Package cli has what the command families share. It imports none of them.
//
//   - Commands: [Group], [Positional], and flags such as [WithYes] and [WithStale].
//   - Connections: [Connect] and [Config] apply the context, the environment and the global flags.
//   - Requests: [Call], or [Request] with another client. The server's warnings are printed for every
//     request that uses the command's context.
//   - Output: [Show] prints JSON, YAML, or a [Line], [Table], [Facts] or [Sections].
//   - Input: [ReadFields], [ReadAll], [ReadValue], [ReadSecret] and [ReadToken], which limit the size, and the flag types [Duration] and [Time].
//   - Questions: [Confirm] asks a person, and rejects a script without --yes.
//   - Omissions: an export, import or scan that leaves out a value returns [Incomplete].
//   - Errors: [Usagef] exits with code 1. Any other error exits with code 2.
//
// A command reads its flags, sends its requests and prints the response. Decisions belong in the
// server, so that every client gets them. Results go to standard output, and everything else goes
// to standard error.
package cli
