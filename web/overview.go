package web

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/turn"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const (
	// overviewLines is how many lines a card of the overview has.
	overviewLines = 6
	// The overview takes the same time however many services and teams there are.
	overviewServices, overviewTeams = 12, 3
)

func overviewPage(r *request) (*view.Page, error) {
	r.prefetch(mayAlarms, mayChecklist)
	services, failure := r.services(fields{"limit": overviewServices, "summary": true})
	var teams []*conclavev1.Team
	if r.may("read " + teamsPath) {
		listed, _ := r.teams(fields{"limit": overviewTeams}) // Members reports a failure
		teams = listed.Teams
	}
	columns := view.Columns{
		Main: []view.Block{r.alarmsCard(), r.attentionCard(services), r.rolloutsCard(services), r.servicesCard(services, failure, teams)},
	}
	columns.Side = slices.DeleteFunc([]view.Block{r.ownRequestsCard(), r.activityCard(teams), r.terminalCard(), r.checklistCard()}, func(b view.Block) bool { return b == nil })
	return &view.Page{Title: "Overview", Lead: "What needs attention today.", Blocks: []view.Block{columns}}, nil
}

// addItems leaves a card without items empty, which hides it.
func addItems(c *view.Card, items view.Items) {
	if len(items) > 0 {
		c.Add(items)
	}
}

func rolloutItems(services *conclavev1.ServiceList, states ...string) (items view.Items) {
	for _, listed := range services.Services {
		for _, e := range (service{listed}).environments() {
			if state := e.Rollout.GetState(); slices.Contains(states, state) {
				title := view.Cell{view.Muted("Rollout to"), view.Text(e.title()).To(e.link("rollout"))}
				items = append(items, view.Item{Tone: toneOf(state), Title: title, Detail: e.Rollout.Summary, Aside: view.Cell{badge(state)}})
			}
		}
	}
	return items
}

// terminalCard is nil in "conclave ui", whose user already has a terminal.
func (r *request) terminalCard() view.Block {
	if r.session.Token == "" {
		return nil
	}
	login := advice.Command("login --addr %s", "https://"+r.in.Host) + r.session.LoginFlags
	if r.session.Namespace != "" {
		login += " --namespace " + advice.Quote(r.session.Namespace)
	}
	card := view.NewCard("Use Conclave in a terminal",
		view.Code{Label: "1. Install from a clone", Text: "go install ./cmd/conclave"},
		view.Code{Label: "2. Log in", Text: login},
		view.Code{Label: "3. Run in a checkout", Text: advice.Command("run -- COMMAND")})
	card.Note = "Skip step 1 if your team provides a binary. If your browser warned about this site's certificate, get the CA file from an operator, and add --ca FILE to the login."
	return card
}

func (r *request) rolloutsCard(services *conclavev1.ServiceList) view.Block {
	return r.card("Running rollouts", "", func(c *view.Card) error {
		addItems(c, rolloutItems(services, turn.Running))
		return nil
	})
}

// ownRequestsCard follows attentionCard.
func (r *request) ownRequestsCard() view.Block {
	return r.card("Your proposals and requests", "", func(c *view.Card) error {
		var items view.Items
		for _, a := range r.requests {
			if a.Own && len(items) < overviewLines {
				items = append(items, view.Item{Title: titleOfRequest(a), Detail: a.Reason, Aside: view.Cell{stateOfRequest(a)}})
			}
		}
		addItems(c, items)
		return nil
	})
}

func orEmpty(items view.Items, title, text string) view.Block {
	if len(items) == 0 {
		return view.Empty{Title: title, Text: text}
	}
	return items
}

// alarmPages are by the start of an alarm's ID.
var alarmPages = map[string]string{"audit": "audit/delivery", "break": "breakglass", "drill": "breakglass", "rotation": "rotation", "finding": "findings"}

// alarmKinds are those whose ID does not say what is wrong.
var alarmKinds = map[string]string{"silence": "node not responding", "alarms": "alarms on another node", "link": "connection between nodes"}

// incarnation follows the name of a node in the ID of an alarm.
var incarnation = lazyregexp.New(`\.\d+$`)

// alarmTitle turns "silence/n3.14" into "Node not responding: n3".
func alarmTitle(id string) string {
	parts := strings.Split(id, "/")
	title := labelOf(cmp.Or(alarmKinds[parts[0]], parts[0]))
	for i, subject := range parts[1:] {
		parts[i+1] = incarnation.ReplaceAllString(subject, "")
	}
	return strings.TrimSuffix(title+": "+strings.Join(parts[1:], ", "), ": ")
}

func (r *request) alarmsCard() view.Block {
	return r.card("Alarms", mayAlarms, func(c *view.Card) error {
		out, err := read[conclavev1.AlarmList](r, "sys/alarms", nil)
		for _, a := range out.Alarms {
			title := view.Text(alarmTitle(a.Id)).To("cluster")
			for prefix, page := range alarmPages {
				if strings.HasPrefix(a.Id, prefix) {
					title.Href = page
				}
			}
			c.Add(view.Items{{Tone: view.Bad, Title: view.Cell{title}, Detail: capitalize(a.Message)}})
		}
		return err
	})
}
