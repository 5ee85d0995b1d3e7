// Package readme holds what the code blocks of README.md and docs/*.md take as
// given: names that stand for the reader's own code.
package readme

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rabbitmq/amqp091-go"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.opentelemetry.io/otel/attribute"
	"go.uber.org/fx"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/cap/capwm"
	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/codec/interopjson"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/storage/storagetest"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/rocketmq"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
	"github.com/capbus/gocap/transport/sqs"
	"github.com/capbus/gocap/transport/wmadapter"
)

type (
	Order          struct{ ID string }
	Charge         struct{ OrderID string }
	Product        struct{ ID, Name string }
	Price          struct{ Cents int }
	ProductDeleted struct{ ID string }
	ProductPriced  struct{ ID string }
	Change         struct{ ID string }
	Paid           struct{ Order string }
	OrderCancelled struct{ ID int }
	PaidBack       struct{ Order int }
	RoomBooked     struct{ Number int }
	FailedMessage  struct{ MessageID, Group, Reason string }
)

var (
	ctx       context.Context
	db        *gorm.DB
	tx        *gorm.DB
	store     *gormstore.Store
	bus       *cap.Bus
	opts      cap.Options
	id, dsn   string
	order     Order
	product   Product
	change    Change
	p         Paid
	failed    FailedMessage
	coupons   *Coupons // in a block
	publisher message.Publisher
	logger    watermill.LoggerAdapter
	config    cqrs.EventBusConfig
	awsConfig aws.Config

	traceparentOf   func(context.Context) string
	withTraceparent func(context.Context, string) context.Context
	observe         func(group string, took time.Duration, err error)
	debit           func(context.Context, Paid) error
	apply           func(context.Context, Change) error
	charge          func(context.Context, Order) error
	reindex         func(context.Context, string) error
	removeListing   func(context.Context, ProductDeleted) error
	repairs         interface {
		Add(ctx context.Context, id, group string, attempts int, reason string)
	}
	shop struct {
		PayBack func(context.Context, OrderCancelled) error
	}
)

func newStore() (*gormstore.Store, error) { return nil, nil }
func newQueue() *memqueue.Queue           { return nil }
func configOf(group string) amqp.Config   { return amqp.Config{} }
func check(err error)                     {}
func evict(id any)                        {}

var (
	auth         dashboard.Authorizer
	shards       *capshard.Set
	home, eu, us *gormstore.Store
	directory    interface {
		Lookup(context.Context, string) (string, error)
	}
	trackerOf   func(tenant string) *gormtracker.Tracker
	busOf       func(tenant string) *cap.Bus
	mux         *http.ServeMux
	staffMember func(*http.Request) (name string, ok bool)
)

var (
	amqpURL              string
	oldBroker, newBroker transport.Transport
	tr                   *rabbitmq.Transport
)

// yaml stands for a library that this module does not require.
var yaml struct{ Unmarshal func([]byte, any) error }

type Invoice struct{ Tenant, OrderID string }

var (
	tenant, item  string
	stores        map[string]*gormstore.Store
	shared        *memqueue.Queue
	subscriptions []subscribe.Subscription
	book          func(context.Context, *gorm.DB, Order) error
	sqlDB         *sql.DB
	queries       sqlcQueries
	client        entClient
	pool          *pgxpool.Pool
	invoices      sqlcInvoices
	createInvoice func(context.Context, pgx.Tx, Order) error
)

// These stand for the code that sqlc and ent generate.
type (
	sqlcQueries interface {
		WithTx(*sql.Tx) sqlcQueries
		CreateOrder(context.Context, string) (Order, error)
	}
	sqlcInvoices interface {
		WithTx(pgx.Tx) sqlcInvoices
		CreateInvoice(context.Context, string) error
	}
	entClient interface {
		Tx(context.Context) (*entTx, error)
	}
	entTx struct {
		*sql.Tx
		Order interface{ Create() entCreate }
	}
	entCreate interface {
		SetItem(string) entCreate
		Save(context.Context) (Order, error)
	}
)

var (
	currentLogin func(context.Context) (user, password string, err error)
	accessToken  func() string
)

var (
	userID  string
	request *http.Request
)

var (
	secret []byte
	cache  sync.Map
)

// chargeRepository is the repository of docs/repositories.md.
type chargeRepository interface {
	Save(context.Context, Order) error
}

var charges chargeRepository

func NewCharges(*gorm.DB) chargeRepository { return nil }

// otelpgx stands for a package that the root module does not require. integration/telemetry tests the real one.
var otelpgx struct{ NewTracer func() pgx.QueryTracer }
