package jetstream

import (
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// securedServer is a server with the user "app", who has all rights, and with restricted users.
type securedServer struct {
	host string
	conn *nats.Conn
	js   nats.JetStreamContext
}

// newSecuredServer starts a server. restricted maps each restricted user to the subjects that it may publish to.
func newSecuredServer(t *testing.T, restricted map[string][]string) securedServer {
	users := []*server.User{{Username: "app", Password: "secret"}}
	for name, subjects := range restricted {
		users = append(users, &server.User{Username: name, Password: "secret", Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: subjects}, Subscribe: &server.SubjectPermission{Allow: []string{"_INBOX.>"}},
		}})
	}
	running, err := start(&server.Options{Port: server.RANDOM_PORT, StoreDir: t.TempDir(), Users: users})
	livetest.Check(t, err)
	t.Cleanup(running.Close)
	s := securedServer{host: running.inner.Addr().String()}
	s.conn, err = nats.Connect(s.url("app"))
	livetest.Check(t, err)
	t.Cleanup(s.conn.Close)
	s.js, err = s.conn.JetStream(nats.MaxWait(livetest.Timeout))
	livetest.Check(t, err)
	return s
}

func (s securedServer) url(user string) string { return "nats://" + user + ":secret@" + s.host }

// refusal starts a server of its own, and replaces the only user with refused while the refusal lasts.
func refusal(name, cause string, refused server.User) adaptertest.Refusal {
	return adaptertest.Refusal{Name: name, Cause: cause, Prepare: func(t *testing.T, _ string) (string, func(bool)) {
		users := map[bool]server.User{true: refused, false: {Username: "app", Password: "secret"}}
		options := &server.Options{Port: server.RANDOM_PORT, StoreDir: t.TempDir(), Users: []*server.User{new(users[false])}}
		running, err := start(options)
		livetest.Check(t, err)
		t.Cleanup(running.Close)
		return "nats://app:secret@" + running.inner.Addr().String(), func(refused bool) {
			changed := options.Clone()
			changed.Users = []*server.User{new(users[refused])}
			livetest.Check(t, running.inner.ReloadOptions(changed))
		}
	}}
}

func TestFaults(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, map[string][]string{"consumer": {"$JS.API.STREAM.INFO.*", "$JS.API.CONSUMER.>", "$JS.ACK.>"}})
	adaptertest.Faults(t, adaptertest.Server{
		Open: defaults, URL: s.url("app"), AckTimeout: 10 * time.Second,
		Consumer: func(*testing.T, string, string) string { return s.url("consumer") },
		Refusals: []adaptertest.Refusal{
			refusal("acl", "Permissions Violation", server.User{Username: "app", Password: "secret", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Deny: []string{"$JS.API.CONSUMER.MSG.NEXT.>"}},
			}}),
			refusal("password", "(?i)authorization violation", server.User{Username: "app", Password: "other"}),
		},
		Foreign: func(t *testing.T, topic string) int {
			foreign := []*nats.Msg{
				{Data: []byte("hello")},
				{},
				{Header: nats.Header{"Status": {"409"}, "Description": {"Consumer Deleted"}}},
				{Header: nats.Header{"Status": {"100"}}},
				{Header: nats.Header{"_watermill_message_uuid": {"\x00\xff"}, "binary": {"\x00\xff", "twice"}}, Data: []byte{0, 0xff}},
			}
			for _, msg := range foreign {
				msg.Subject = topic
				livetest.Check(t, s.conn.PublishMsg(msg))
			}
			livetest.Check(t, s.conn.Flush())
			return len(foreign)
		},
	})
}
