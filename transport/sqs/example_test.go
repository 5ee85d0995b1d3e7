package sqs_test

import (
	"log"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/capbus/gocap/transport/sqs"
)

// Give the transport to a bus as Options.Transport.
func ExampleNew() {
	awsConfig := aws.Config{Region: "eu-west-1"} // usually from config.LoadDefaultConfig
	tr := sqs.New(sqs.Config{AWS: awsConfig, Account: "123456789012", Prefix: "shop-", Topic: "all"})
	log.Print(tr.Traits().Destination)
}
