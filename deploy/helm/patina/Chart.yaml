apiVersion: v2
name: patina
description: Edges that serve Gateway API routes and Ingresses, and fail over between clusters
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.30.0-0"
