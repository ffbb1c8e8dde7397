package iamtest

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"
)

// maxInline is how many characters the inline policies of a role can have together.
const maxInline = 10_240

// The fields of the actions that add, list and remove what a user or a role has.
var (
	adds    = map[string]string{"PutUserPolicy": "PolicyName", "PutRolePolicy": "PolicyName", "AttachUserPolicy": "PolicyArn", "AddUserToGroup": "GroupName"}
	lists   = map[string]string{"ListUserPolicies": "PolicyName", "ListRolePolicies": "PolicyName", "ListAttachedUserPolicies": "PolicyArn", "ListGroupsForUser": "GroupName"}
	removes = map[string]string{"DeleteUserPolicy": "PolicyName", "DeleteRolePolicy": "PolicyName", "DetachUserPolicy": "PolicyArn", "RemoveUserFromGroup": "GroupName"}
)

func (s *Server) iam(action string, form url.Values) (result, code string) {
	owner := "user/" + form.Get("UserName")
	if form.Has("RoleName") {
		owner = "role/" + form.Get("RoleName")
	}
	switch e := s.entities[owner]; {
	case action == "ListUsers":
		users := slices.DeleteFunc(s.users(), func(name string) bool { return s.hides(action, s.entities["user/"+name].novelty) })
		for i, name := range users {
			users[i] = tag("UserName", name) + tag("UserId", s.entities["user/"+name].id)
		}
		return page(form, "", users), ""
	case action == "CreateUser" && e != nil:
		return "", "EntityAlreadyExists"
	case action == "CreateUser":
		e = s.add("user", cmp.Or(form.Get("Path"), "/"), form.Get("UserName"))
		e.created = time.Now()
		return e.describe("User"), ""
	case e == nil:
		return "", aws.NoSuchEntity
	case s.hides(action, e.novelty):
		e.missed = true
		return "", aws.NoSuchEntity
	case action == "GetUser" || action == "GetRole":
		return e.describe(action[3:]), ""
	case action == "DeleteUser":
		if len(s.keysOf(owner))+len(e.has["PolicyName"])+len(e.has["PolicyArn"])+len(e.has["GroupName"]) > 0 {
			return "", "DeleteConflict"
		}
		delete(s.entities, owner)
		return "", ""
	case strings.Contains(action, "AccessKey"):
		return s.accessKeys(action, owner, form)
	default:
		return e.change(action, form)
	}
}

func (e *entity) describe(noun string) string {
	return tag(noun, tag("Arn", e.arn)+tag(noun+"Id", e.id)+tag("CreateDate", e.created.UTC().Format(time.RFC3339)))
}

func (e *entity) change(action string, form url.Values) (result, code string) {
	field := adds[action] + lists[action] + removes[action]
	items, name := e.has[field], form.Get(field)
	switch former, exists := items[name]; {
	case field == "":
		return "", "InvalidAction"
	case lists[action] != "":
		return page(form, field, slices.Sorted(maps.Keys(items))), ""
	case removes[action] != "" && !exists:
		return "", aws.NoSuchEntity
	case removes[action] != "":
		delete(items, name)
	case len(strings.Join(slices.Collect(maps.Values(items)), ""))-len(former)+len(form.Get("PolicyDocument")) > maxInline:
		return "", "LimitExceeded"
	default:
		items[name] = form.Get("PolicyDocument")
	}
	return "", ""
}

func (s *Server) accessKeys(action, owner string, form url.Values) (result, code string) {
	switch ids := s.keysOf(owner); {
	case action == "ListAccessKeys":
		return s.listKeys(form, ids), ""
	case action == "CreateAccessKey" && len(ids) == 2:
		return "", "LimitExceeded"
	case action == "CreateAccessKey":
		k := s.addKey(owner)
		if k.lag, k.created = s.behavior.Lag, time.Now(); s.Lags() {
			k.lag = max(k.lag, 1)
		}
		return tag("AccessKey", tag("AccessKeyId", k.AccessKeyID)+tag("SecretAccessKey", k.SecretAccessKey)), ""
	case action != "DeleteAccessKey":
		return "", "InvalidAction"
	case !slices.Contains(ids, form.Get("AccessKeyId")) || s.hides(action, s.keys[form.Get("AccessKeyId")].novelty):
		return "", aws.NoSuchEntity
	}
	delete(s.keys, form.Get("AccessKeyId"))
	return "", ""
}

// page returns one item: IAM can truncate a list at any length.
func page(form url.Values, field string, all []string) string {
	i, _ := strconv.Atoi(form.Get("Marker"))
	if i >= len(all) {
		return tag("IsTruncated", "false")
	}
	item := all[i]
	if field != "" && field != "PolicyName" {
		item = tag(field, item)
	}
	return tag("Items", tag("member", item)) + tag("IsTruncated", strconv.FormatBool(i+1 < len(all))) + tag("Marker", strconv.Itoa(i+1))
}

func (s *Server) users() (names []string) {
	for _, owner := range slices.Sorted(maps.Keys(s.entities)) {
		if name, ok := strings.CutPrefix(owner, "user/"); ok {
			names = append(names, name)
		}
	}
	return names
}

func (s *Server) keysOf(owner string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.keys)), func(id string) bool { return s.keys[id].owner != owner })
}
