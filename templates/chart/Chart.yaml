apiVersion: v2
name: carillon
description: A mesh of Carillon nodes that run the handlers of your image
version: 0.7.0
kubeVersion: '>=1.25.0-0'
