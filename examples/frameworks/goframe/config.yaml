server:
  address: 127.0.0.1:8080
  dumpRouterMap: false
  gracefulShutdownTimeout: 30
store: bank.db # or a MySQL DSN, such as user:password@tcp(localhost:3306)/bank
database:
  default:
    type: gocap # Do not set link or maxOpen: the store has the connections.
cap:
  default_group_name: bank
  failed_retry_count: 10
