The image works with HashiCorp's Helm chart 1.8.3: it has the chart's entry point, user and programs, and the name `consul`.
