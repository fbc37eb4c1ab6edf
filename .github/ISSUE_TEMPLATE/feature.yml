name: Feature request
description: Patina cannot do something that your setup needs.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: Goal
      description: Describe your setup and what you want to achieve.
    validations:
      required: true
  - type: textarea
    id: workaround
    attributes:
      label: Current solution
      description: If another proxy does this for you, include the relevant part of its config.
