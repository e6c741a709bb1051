package coraclewatermill_test

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
	"coracle.invalid/client/coracletest"
	"coracle.invalid/client/internal/testnode"
)

// restartCommand is the argument with which this program serves as the suite's command to restart the broker.
const restartCommand = "restart-node"

func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != restartCommand {
		os.Exit(m.Run())
	}
	response, err := http.Post(os.Args[2], "", nil)
	if err != nil {
		log.Fatal(err)
	} else if response.StatusCode != http.StatusOK {
		log.Fatal(string(must(io.ReadAll(response.Body))))
	}
}

func newPubSub(t *testing.T, client *coracle.Client, group string) (message.Publisher, message.Subscriber) {
	return newPublisher(client), newSubscriber(t, coraclewatermill.SubscriberConfig{
		Client: client, ConsumerGroup: group,
		// The suite makes 300 nacks in a row, and closes subscribers without settling their messages.
		NackDelay: time.Millisecond, CloseTimeout: time.Second,
	})
}

func TestWatermillSuite(t *testing.T) {
	node := testnode.Start(t)
	client := node.Connect(t, coracle.Config{})
	restarter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := node.Restart(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	t.Cleanup(restarter.Close)

	features := tests.Features{
		ConsumerGroups:                      true,
		Persistent:                          true,
		GuaranteedOrder:                     true,
		GuaranteedOrderWithSingleSubscriber: true,
		RestartServiceCommand:               []string{must(os.Executable()), restartCommand, restarter.URL},
	}
	inGroup := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		return newPubSub(t, client, group)
	}
	tests.TestPubSub(t, features, func(t *testing.T) (message.Publisher, message.Subscriber) { return inGroup(t, "test") }, inGroup)
}

// The suite skips this test above, because its subscribers share a group, which gets each message once.
func TestWatermillSuiteWithANewGroupForEachSubscriber(t *testing.T) {
	client := coracletest.Start(t).Client
	context := tests.TestContext{TestID: tests.NewTestID(), Features: tests.Features{NewSubscriberReceivesOldMessages: true}}
	tests.TestNewSubscriberReceivesOldMessages(t, context, func(t *testing.T) (message.Publisher, message.Subscriber) {
		return newPubSub(t, client, watermill.NewUUID())
	})
}
