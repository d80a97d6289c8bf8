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

func TestFaults(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, map[string][]string{"consumer": {"$JS.API.STREAM.INFO.*", "$JS.API.CONSUMER.>", "$JS.ACK.>"}})
	adaptertest.Faults(t, adaptertest.Server{
		Open: defaults, URL: s.url("app"), AckTimeout: 10 * time.Second,
		Consumer: func(*testing.T, string, string) string { return s.url("consumer") },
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
