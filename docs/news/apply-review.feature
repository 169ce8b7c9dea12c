`apply` shows the rules of new policies and the links of new roles, prints problems with their kinds under `-format=json`, and gives up an object with `-forget`.
