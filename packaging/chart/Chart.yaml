apiVersion: v2
name: hutong
description: Message broker that speaks the Kafka protocol
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.28.0-0"
