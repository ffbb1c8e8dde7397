//go:build accept && linux

package setup

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// everydayCommands follow the pages. Sam is a developer of dev and staging, Kim is an admin and no
// operator, and web1 has a service token. A command after "!" must fail.
const everydayCommands = `
sam: ! conclave env list --env production
sam: ! conclave env list --env 'my env'
sam: ! conclave env init web/shop --env test
kim: ! conclave env init web/shop --env qa
kim: (mkdir ~/api; cd ~/api; conclave env init web/api)
sam: ! conclave env init web/other
sam: ! conclave env list --service web/nothing
sam: ! (cd; conclave run -- true)
sam: conclave whoami
sam: conclave status
sam: conclave approval list
kim: conclave approval list
sam: conclave team show web
sam: conclave team activity web
sam: ! conclave team show other
sam: ! conclave team add web sam --role admin --env prod
sam: ! conclave team env add web more
kim: ! conclave team env remove web staging --yes
kim: ! conclave team add web nobody --role viewer --env dev
kim: ! conclave team add web lee --role viewer --env dev --invite
kim: ! conclave operator status
ada: ! conclave operator status
sam: ! conclave token create
sam: ! conclave audit search --by sam
sam: conclave env list --env prod
sam: conclave env diff dev prod
sam: ! conclave env get PORT --env prod
sam: ! conclave env set PORT=1 --env prod
sam: ! conclave env history --env prod
sam: ! conclave env export --env prod
sam: ! conclave env inspect PORT --env prod
sam: ! conclave env leaked MAIL_KEY --env prod
sam: ! conclave run --env prod -- true
sam: ! conclave env token create --name laptop
sam: ! conclave env annotate MAIL_KEY --setting
sam: ! conclave env schedule MAIL_KEY --every 30d --with random
sam: ! conclave env rotate SESSION_KEY
kim: ! conclave env rotate MAIL_KEY
kim: ! conclave env schedule MAIL_KEY --every 30d
kim: conclave env token create --env staging --name laptop
kim: conclave env token list
kim: conclave env token revoke laptop --env staging
sam: ! conclave env get NOTHING
sam: ! conclave env unset NOTHING
sam: ! conclave env unset PORT
sam: ! conclave env set PATH=/bin
sam: ! conclave env import 'no such.env'
sam: echo 'PRICE=$5' >'my values.env'; ! conclave env import 'my values.env'
sam: printf 'FEATURE_X=some words\nGPT_ENGINE=large\n' >'my values.env'; conclave env import 'my values.env'
sam: ! conclave env set 'my values.env'
sam: cp ~/.config/conclave/default.json ~/"Sam's login.json"; ! conclave env get NOTHING --context ~/"Sam's login.json"
sam: conclave env inspect SESSION_KEY
sam: conclave env history PORT
sam: ! conclave env promote '*' --to staging --yes
sam: conclave env promote '*' --to staging
sam: conclave env promote '*' --to prod --propose 'Second release' --allow-incomplete
sam: conclave env rename MAIL_KEY SMTP_KEY --env dev --env staging
sam: ! conclave env rename SMTP_KEY MAIL_KEY --env dev --env prod
sam: conclave env set --preview pr-7 SMTP_KEY=other; ! conclave env rename SMTP_KEY MAIL_KEY
sam: conclave env rename SMTP_KEY MAIL_KEY
sam: ! conclave env unset SENTRY_DSN
sam: conclave env leaked STRIPE_KEY
sam: conclave env leaked SESSION_KEY --dry-run
sam: ! conclave run --only TYPO -- true
sam: ! conclave init
sam: ! conclave secrets
sam: id=$(conclave env set PORT=1 --env prod --propose Again |& awk '/^Proposed/ {print $2}'); conclave approval show $id; conclave approval cancel $id; ! conclave approval approve $id
sam: conclave env inspect MAIL_KEY
kim: ! conclave env rotate NOTHING
kim: ! conclave access offboard sam
ada: eval "$(conclave team remove web ada --dry-run | grep 'conclave access offboard') --dry-run" &>~/answer || grep -q 'cannot offboard yourself' ~/answer
sam: conclave env set TLS_KEY=@'my values.env' --file; ! conclave env export
web1: conclave whoami
web1: ! CONCLAVE_SERVICE=${CONCLAVE_SERVICE:0:300} conclave run -- true
web1: ! conclave env set PORT=1
web1: ! conclave run --env dev -- true
`

// removals end the schedule that the console's pages show, and limit Sam to one service.
const removals = `
sam: ! conclave env set SESSION_KEY=other && ! conclave env rename SESSION_KEY COOKIE_KEY
kim: conclave team remove web sam &>/dev/null; conclave team add web sam --role developer --env dev --service shop --yes
kim: conclave env init web/mail --shared; conclave env set --service web/mail MAIL_PORT=25
sam: ! conclave env include web/mail --yes
kim: conclave env include web/mail
ada: conclave aws-api enable secret --context ops >/dev/null; conclave env include web/mail --service web/api --dry-run |& grep 'AWS Secrets Manager' >/dev/null
`

// hire gives Sam his roles again, and invites a second admin.
func (r *reader) hire() {
	ada := r.terminal("ada")
	ada.run("conclave team add web sam --role developer --env dev --env staging --yes")
	r.seen += ada.run("conclave team add web kim --role admin --env dev --env staging --env prod --invite --yes")
	r.enter("kim", testguide.Step{Command: "conclave login; mkdir shop; cd shop; conclave env init web/shop"}, false)
	r.admin = "kim"
}

// makeMistakes takes the advice of each command before the next one.
func (r *reader) makeMistakes(commands string) {
	for line := range strings.Lines(strings.TrimSpace(commands)) {
		terminal, command, _ := strings.Cut(strings.TrimSpace(line), ": ")
		// An exit status that "!" inverts never counts as a failure of the terminal.
		if output, succeeded := r.attempt(terminal, command+"\ntest $? = 0"); !succeeded {
			r.t.Errorf("%s has another result:\n%s", line, output)
		}
		r.takeAdvice()
	}
}
