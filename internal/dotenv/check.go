package dotenv

import (
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var steering = lazyregexp.New(`^(PATH|IFS|BASH_ENV|SHELLOPTS|PS4|PROMPT_COMMAND|LD_.*|DYLD_.*|GCONV_PATH|GIT_SSH_COMMAND|CLASSPATH|JAVA_TOOL_OPTIONS|_JAVA_OPTIONS|JDK_JAVA_OPTIONS|DOTNET_STARTUP_HOOKS|NODE_(OPTIONS|PATH)|PERL5(LIB|OPT)|PYTHON(PATH|HOME|STARTUP)|RUBY(LIB|OPT))$`)

var steeringWindows = lazyregexp.New(`^(COMSPEC|PATHEXT|PSMODULEPATH|(COR|CORECLR|DOTNET)_(ENABLE_PROFILING|PROFILER(_PATH(_(ARM)?(32|64))?)?|(ENABLE_)?NOTIFICATION_PROFILERS(_(ARM)?(32|64))?))$`)

// Steers reports whether a variable would let somebody who may only write a secret run their own
// code in its program.
func Steers(name string) bool { return steering.MatchString(name) }

// SteersWindows reports the same for the variables that matter only on Windows. Version 0.3.0
// accepted them, so they cause a warning and no error.
func SteersWindows(name string) bool { return steeringWindows.MatchString(strings.ToUpper(name)) }

var evaluated = lazyregexp.New(`^(PS\d|R?PROMPT.*|RPS\d|SPROMPT|ENV|ZDOTDIR|HOME|BASH.*|OPTIND|S?RANDOM|SECONDS|LINENO|HISTCMD|MAIL(CHECK|PATH))$`)

// Evaluated reports whether a shell that has sourced a variable runs it as code, or takes its
// startup files from it.
func Evaluated(name string) bool { return evaluated.MatchString(strings.ToUpper(name)) }

// CheckNames rejects the names of fields that "conclave run" does not pass to a program.
func CheckNames(names []string) error {
	seen := make(map[string]string, len(names))
	for _, name := range names {
		upper := strings.ToUpper(name)
		switch other := seen[upper]; {
		case !IsName(name):
			return fmt.Errorf("%.80q is not a valid variable name; use letters, digits and underscores, and begin with no digit", name)
		case Steers(upper):
			return fmt.Errorf("%s changes how programs run, so 'conclave run' rejects it; set it in the program's own environment instead", name)
		case other != "":
			return fmt.Errorf("%s and %s would both set %s; remove one of them", other, name, upper)
		}
		seen[upper] = name
	}
	return nil
}
