// Package deploy keeps the stored definitions of a bus's groups in step with the programs that are deployed.
//
// At a Start, [Deployer.Prepare] refuses a program whose subscriptions would lose or repeat messages, and adds the
// subscriptions of any other to the definitions. While the bus runs, [Deployer.Reconcile] takes away the topics that no
// instance has any more. Package consumer/rollout then stores and moves the rows as the definitions say.
//
// Whatever compares a program with other instances or with earlier deployments belongs in this group. It may import
// operator, the contracts, and the groups from consumer downwards in docs/internals/architecture.md.
package deploy
