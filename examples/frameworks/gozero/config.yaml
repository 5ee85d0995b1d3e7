Name: bank
Host: 127.0.0.1
Port: 8080
Mode: dev
Timeout: 30000
Log:
  Encoding: plain
  Stat: false
Database: bank.db # or a MySQL DSN, such as user:password@tcp(localhost:3306)/bank
# Without this section, the example runs a Redis simulator in its own process.
# Cache:
#   - Host: localhost:6379
Cap:
  DefaultGroupName: bank
  FailedRetryCount: 10
