listen: 127.0.0.1:8080
database: bank.db # or a MySQL DSN, such as user:password@tcp(localhost:3306)/bank
cap:
  default_group_name: bank
  failed_retry_count: 10
